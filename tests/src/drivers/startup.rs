//! `create_table` refuses a program whose key or prefix was edited. Each case plants the rows of an earlier build.

use super::Driver;
use super::edited_keys::{LATER, TOP_UP, plant};
use super::once_per::query;
use crate::{RedisServer, patient_builder};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::sync::Arc;

const CARD: &str = concat!(module_path!(), "::card");
const EXECUTE: &str = concat!(module_path!(), "::execute");
const TENANT: &str = concat!(module_path!(), "::for_tenant");
const OTHER: &str = "lock_tests::former::credit";

#[distributed_lock(idempotency_key = "card:{id}", remember = "1h", request = (), ttl = "30s", database = db)]
async fn card<D: Driver>(db: Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    Ok(())
}

struct Refund;

impl Refund {
    #[distributed_lock(once_per = "given-back:{id}", ttl = "30s", database = db, transaction = _tx)]
    async fn execute<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
        Ok(())
    }
}

#[distributed_lock(once_per = "tenant:{id}", ttl = "30s", database = db, transaction = _tx, manager = locks, ignore = [locks])]
async fn for_tenant<D: Driver>(
    db: &Arc<D::Pool>,
    locks: &LockManager,
    id: u32,
) -> Result<(), LockError> {
    Ok(())
}

/// A row of the earlier build.
#[derive(Clone, Copy, Debug)]
enum Row {
    /// A function's prefix, name, outline and owner.
    Function(&'static str, &'static str, &'static str, &'static str),
    Prefix(&'static str),
    Record(&'static str),
}

use Row::{Function, Prefix, Record};

const LIVE: &str = "outline live lock_tests lock_tests::former::credit";
const REMOVED: &str = "outline removed lock_tests lock_tests::former::credit";
const FOREIGN: &str = "outline live billing billing::credit";
const REMOVED_TOP_UP: &str = "outline removed lock_tests lock_tests::drivers::edited_keys::top_up";
const TRIAL: &str = "outline removed lock_tests lock_tests::drivers::startup::Trial::execute";
const REFUND: &str = "outline removed lock_tests lock_tests::drivers::startup::Refund::execute";

/// The rows, and a part of the refusal of a program with the prefix `a:`.
type Case = (&'static [Row], Option<&'static str>);

const OLD: Row = Record("a:old:1");

#[rustfmt::skip]
const EDITS: [Case; 14] = [
    (&[Function("a:", TOP_UP, "old:*", LIVE), OLD], Some("was `old:*` and is now `top-up:*:v1`")),
    (&[Function("a:", CARD, "old:*", LIVE), OLD], Some("was `old:*` and is now `card:*`")),
    (&[Function("a:", OTHER, "old:*", LIVE), OLD], Some("with the key `old:*` is gone")),
    (&[Function("a:", TOP_UP, "old:*", "outline"), OLD], Some("was `old:*`")),
    (&[Function("a:", TOP_UP, "old:*", REMOVED_TOP_UP), OLD], Some("was `old:*`")),
    (&[Function("a:", EXECUTE, "old:*", REFUND), OLD], Some("is now `given-back:*`")),
    (&[Function("a:", EXECUTE, "old:*", TRIAL), OLD], None),
    (&[Function("a:", OTHER, "old:*", LIVE)], None),
    (&[Function("a:", OTHER, "old:*", REMOVED), OLD], None),
    (&[Function("a:", OTHER, "old:*", "outline"), OLD], None),
    (&[Function("a:", "billing::credit", "old:*", FOREIGN), OLD], None),
    (&[Function("a:", TOP_UP, "old:*", "outline"), OLD, Record("a:top-up:1:v1")], None),
    (&[OLD], None),
    // Format 7 has no row for a function without `transaction`, so this was another method's.
    (&[Function("a:", CARD, "old:*", "outline"), OLD], None),
];

#[rustfmt::skip]
const PREFIXES: [Case; 11] = [
    (&[Prefix("b:"), Function("b:", CARD, "card:*", LIVE), Record("b:card:1")], Some("was `b:` and is now `a:`")),
    (&[Record("card:1")], Some("remove the prefix")),
    (&[Record("card:1"), Function("a:", TENANT, "tenant:*", LIVE)], Some("remove the prefix")),
    (&[Function("", CARD, "card:*", "outline"), Record("card:1")], Some("remove the prefix")),
    (&[Prefix("b:"), Function("b:", CARD, "card:*", LIVE)], None),
    // Two prefixes already share the table.
    (&[Prefix("b:"), Function("b:", CARD, "card:*", LIVE), Record("b:card:1"), Record("a:card:1")], None),
    (&[Prefix("b:"), Function("b:", CARD, "card:*", LIVE), Record("b:card:1"), Function("a:", CARD, "card:*", "outline")], None),
    (&[Prefix("b:"), Function("b:", "billing::credit", "card:*", FOREIGN), Record("b:card:1")], None),
    // A test has written these.
    (&[Function("", CARD, "card:*", LIVE), Record("card:1")], None),
    // A function with `manager` has written these.
    (&[Record("tenant:1")], None),
    (&[Prefix("b:"), Function("b:", OTHER, "tenant:*", LIVE), Record("b:tenant:1")], None),
];

struct Site<'a, D: Driver> {
    db: &'a Arc<D::Pool>,
    redis: RedisServer,
}

impl<D: Driver> Site<'_, D> {
    fn manager(&self, prefix: &str, accepted: &str) -> LockManager {
        let builder = patient_builder().node(self.redis.url()).prefix(prefix);
        builder.accept(accepted).build().expect("it is valid")
    }

    async fn start(&self, prefix: &str, accepted: &str) -> Result<(), String> {
        let started = self.manager(prefix, accepted).scope(create_table(self.db));
        started.await.map_err(|error| error.to_string())
    }

    async fn reset(&self, rows: &[Row]) {
        query(self.db, "DELETE FROM lock_claims_v1").await;
        for row in rows {
            let (key, owner, ends) = match *row {
                Function(prefix, name, outline, owner) => (
                    format!("{prefix}lock-runtime:outline:{name} = {outline}"),
                    owner,
                    None,
                ),
                Prefix(prefix) => (format!("lock-runtime:prefix:{prefix}"), "prefix", None),
                Record(key) => (key.to_owned(), "ended", Some(LATER)),
            };
            plant(self.db, &key, owner, ends).await;
        }
    }

    /// Returns whether the table has a row that meets the condition.
    async fn has(&self, condition: &str) -> bool {
        let sql = format!("SELECT owner FROM lock_claims_v1 WHERE {condition} LIMIT 1");
        !query(self.db, sql.leak()).await.is_empty()
    }

    async fn check_cases(&self) {
        for (rows, refusal) in EDITS.into_iter().chain(PREFIXES) {
            self.reset(rows).await;
            match (self.start("a:", "").await, refusal) {
                (Ok(()), None) => {}
                (Err(error), Some(part)) => assert!(error.contains(part), "{rows:?}: {error}"),
                (other, _) => panic!("{rows:?}: {other:?}"),
            }
            let has_written = self.has(&format!("expires_ms <> {LATER}")).await;
            assert_eq!(has_written, refusal.is_none(), "{rows:?}");
        }
    }

    async fn check_second_prefixes(&self) {
        self.reset(PREFIXES[0].0).await;
        // A tenant's manager is not the process's, whether a function names it or runs in its scope.
        let tenant = self.manager("t:", "");
        for_tenant::<D>(self.db, &tenant, 1).await.expect("it pays");
        tenant
            .scope(Refund::execute::<D>(self.db, 1))
            .await
            .expect("it pays");
        LockManager::in_memory()
            .scope(create_table(self.db))
            .await
            .expect("a test");

        let error = self.start("a:", "").await.expect_err("the prefix is new");
        assert!(error.contains(r#"`.accept("new-prefix")`"#), "{error}");
        self.start("a:", "new-prefix")
            .await
            .expect("it is accepted");
        self.start("a:", "").await.expect("it is known");
    }

    /// Without `create_table`, only the edited function is refused.
    async fn check_first_calls(&self) {
        self.reset(&[
            Function("c:", CARD, "old:*", LIVE),
            Function("c:", TENANT, "old:*", "outline"),
            Record("c:old:1"),
        ])
        .await;

        let locks = self.manager("c:", "");
        for _ in 0..2 {
            locks
                .scope(Refund::execute::<D>(self.db, 1))
                .await
                .expect("it pays");
            let charged = locks.scope(card::<D>(Arc::clone(self.db), 1)).await;
            for refused in [charged, for_tenant::<D>(self.db, &locks, 1).await] {
                let error = refused.expect_err("it is edited");
                assert!(error.to_string().contains("was `old:*`"), "{error}");
            }
        }
    }

    async fn check_many_rows(&self) {
        self.reset(&[
            Function("d:", TOP_UP, "old:*", "outline"),
            Record("d:old:1"),
        ])
        .await;
        for number in 0..250 {
            let key = format!("d:lock-runtime:outline:billing::f{number} = f{number}:*");
            plant(self.db, &key, FOREIGN, None).await;
        }
        self.start("d:", "")
            .await
            .expect_err("the edit is on the second page");
    }

    /// The only live record comes after a page of expired ones.
    async fn check_expired_records(&self) {
        self.reset(&[
            Prefix("b:"),
            Function("b:", CARD, "old:*", LIVE),
            Record("b:old:1"),
            Record("b:card:999"),
        ])
        .await;
        for number in 100..350 {
            plant(self.db, &format!("b:card:{number}"), "ended", Some(1)).await;
        }
        self.start("b:", "").await.expect("the key is deployed");
        self.start("a:", "").await.expect_err("the prefix is new");
    }
}

/// Empties the table.
pub(super) async fn check_all<D: Driver>(db: &Arc<D::Pool>) {
    let redis = RedisServer::start();
    let site = Site::<D> { db, redis };
    site.check_cases().await;
    site.check_second_prefixes().await;
    site.check_first_calls().await;
    site.check_many_rows().await;
    site.check_expired_records().await;
}
