//! `create_table` refuses a program whose key or prefix was edited. Each case plants the rows of an earlier build.

use super::Driver;
use super::edited_keys::{FEES, LATER, TOP_UP, fees, plant, top_up};
use super::once_per::query;
use crate::{RedisServer, patient_builder};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::assert_matches;
use std::sync::Arc;

const CARD: &str = concat!(module_path!(), "::card");
const REFUND: &str = concat!(module_path!(), "::Refund::execute");
const TRIAL: &str = concat!(module_path!(), "::Trial::execute");
const TENANT: &str = concat!(module_path!(), "::for_tenant");
const OTHER: &str = "lock_tests::former::credit";

#[distributed_lock(idempotency_key = "card:{id}", remember = "1h", request = (), ttl = "30s", database = db)]
pub(super) async fn card<D: Driver>(db: Arc<D::Pool>, id: u32) -> Result<(), LockError> {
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
    /// A function's prefix, id and outline, and how they were recorded.
    Function(&'static str, &'static str, &'static str, Written),
    Prefix(&'static str),
    Record(&'static str),
}

use Row::{Function, Prefix, Record};

#[derive(Clone, Copy, Debug)]
struct Written {
    /// What precedes the id.
    unit: &'static str,
    owner: &'static str,
}

const fn written(unit: &'static str, owner: &'static str) -> Written {
    Written { unit, owner }
}

const LIVE: Written = written("lock_tests+lib ", "outline live");
const REMOVED: Written = written("lock_tests+lib ", "outline removed");
const IN_BINARY: Written = written("lock_tests+bin ", "outline live");
const FOREIGN: Written = written("billing+lib ", "outline live");
const FORMAT_7: Written = written("", "outline");
const FORMAT_8: Written = written("", "outline live lock_tests lock_tests::former::credit");

const OLD: Row = Record("a:old:1");
const LOST: &str = "has lost the key `old:*`";
const PAID_UNDER_B: &[Row] = &[
    Prefix("b:"),
    Function("b:", CARD, "card:*", LIVE),
    Record("b:card:1"),
];

/// The rows that a program with the prefix `a:` finds, and a part of its refusal.
struct Case {
    name: &'static str,
    rows: &'static [Row],
    refusal: Option<&'static str>,
}

const fn refused(name: &'static str, rows: &'static [Row], part: &'static str) -> Case {
    let refusal = Some(part);
    Case {
        name,
        rows,
        refusal,
    }
}

const fn starts(name: &'static str, rows: &'static [Row]) -> Case {
    let refusal = None;
    Case {
        name,
        rows,
        refusal,
    }
}

const EDITS: &[Case] = &[
    refused(
        "an edited key",
        &[Function("a:", TOP_UP, "old:*", LIVE), OLD],
        LOST,
    ),
    refused(
        "an edited key without `transaction`",
        &[Function("a:", CARD, "old:*", LIVE), OLD],
        LOST,
    ),
    refused(
        "a function renamed with its key",
        &[Function("a:", OTHER, "old:*", LIVE), OLD],
        LOST,
    ),
    refused(
        "a `name` replaced with its key",
        &[Function("a:", "pay out", "old:*", LIVE), OLD],
        LOST,
    ),
    refused(
        "an edit after format 7",
        &[Function("a:", TOP_UP, "old:*", FORMAT_7), OLD],
        LOST,
    ),
    refused(
        "an edit after format 8",
        &[Function("a:", CARD, "old:*", FORMAT_8), OLD],
        LOST,
    ),
    refused(
        "a function that returns with another key",
        &[Function("a:", TOP_UP, "old:*", REMOVED), OLD],
        LOST,
    ),
    refused(
        "a method that returns with another key",
        &[Function("a:", REFUND, "old:*", REMOVED), OLD],
        LOST,
    ),
    starts(
        "another type's removed method",
        &[Function("a:", TRIAL, "old:*", REMOVED), OLD],
    ),
    starts(
        "a lost key without records",
        &[Function("a:", OTHER, "old:*", LIVE)],
    ),
    starts(
        "a function that an earlier deploy has removed",
        &[Function("a:", OTHER, "old:*", REMOVED), OLD],
    ),
    starts(
        "a function that only format 7 knows",
        &[Function("a:", OTHER, "old:*", FORMAT_7), OLD],
    ),
    starts(
        "a function of the package's binary",
        &[Function("a:", OTHER, "old:*", IN_BINARY), OLD],
    ),
    starts(
        "another service",
        &[Function("a:", "billing::credit", "old:*", FOREIGN), OLD],
    ),
    starts(
        "a key that has records but no row",
        &[
            Function("a:", TOP_UP, "old:*", FORMAT_7),
            OLD,
            Record("a:top-up:1:v1"),
        ],
    ),
    starts("records without any function", &[OLD]),
];

const PREFIXES: &[Case] = &[
    refused(
        "a changed prefix",
        PAID_UNDER_B,
        "under the prefix `b:`, and none under `a:`",
    ),
    refused(
        "a changed prefix after format 8",
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", FORMAT_8),
            Record("b:card:1"),
        ],
        "restore the old prefix",
    ),
    refused(
        "a first prefix after format 7",
        &[Function("", CARD, "card:*", FORMAT_7), Record("card:1")],
        "remove the prefix",
    ),
    refused(
        "a change to the prefix of a function with `manager`",
        &[
            Prefix(""),
            Function("", CARD, "card:*", LIVE),
            Record("card:1"),
            Function("a:", CARD, "card:*", LIVE),
            Function("a:", TENANT, "tenant:*", LIVE),
            Record("a:tenant:1"),
        ],
        "remove the prefix",
    ),
    starts(
        "another prefix without records",
        &[Prefix("b:"), Function("b:", CARD, "card:*", LIVE)],
    ),
    starts(
        "two prefixes with records",
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", LIVE),
            Record("b:card:1"),
            Record("a:card:1"),
        ],
    ),
    starts(
        "a second prefix that format 7 knows",
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", LIVE),
            Record("b:card:1"),
            Function("a:", CARD, "card:*", FORMAT_7),
        ],
    ),
    starts(
        "another service's prefix",
        &[
            Prefix("b:"),
            Function("b:", "billing::credit", "card:*", FOREIGN),
            Record("b:card:1"),
        ],
    ),
    starts("the records of a test", &[Record("card:1")]),
    starts(
        "the rows of a test in format 8",
        &[Function("", CARD, "card:*", FORMAT_8), Record("card:1")],
    ),
    starts(
        "a prefix that only a function with `manager` has used",
        &[
            Prefix("b:"),
            Function("b:", TENANT, "tenant:*", LIVE),
            Record("b:tenant:1"),
        ],
    ),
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
        self.add(rows).await;
    }

    async fn add(&self, rows: &[Row]) {
        for row in rows {
            let (key, owner, ends) = match *row {
                Function(prefix, id, outline, Written { unit, owner }) => (
                    format!("{prefix}lock-runtime:outline:{unit}{id} = {outline}"),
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
        for Case {
            name,
            rows,
            refusal,
        } in EDITS.iter().chain(PREFIXES)
        {
            self.reset(rows).await;
            match (self.start("a:", "").await, refusal) {
                (Ok(()), None) => {}
                (Err(error), Some(part)) => assert!(error.contains(part), "{name}: {error}"),
                (other, _) => panic!("{name}: {other:?}"),
            }
            let has_written = self.has(&format!("expires_ms <> {LATER}")).await;
            assert_eq!(has_written, refusal.is_none(), "{name}");
        }
    }

    /// The build with `top-up:*:v1` and `job:fees` returns after one with other keys.
    async fn check_rollbacks(&self) {
        self.reset(&[]).await;
        self.start("r:", "").await.expect("the first build starts");
        self.add(&[
            Function("r:", TOP_UP, "top-up:*:v1", FORMAT_8),
            Function("r:", TOP_UP, "top-up:*:v1", REMOVED),
            Function("r:", TOP_UP, "top-up:b*:v1", LIVE),
            Record("r:top-up:b1:v1"),
            Function("r:", FEES, "job:fees", REMOVED),
            Function("r:", FEES, "cron:fees", LIVE),
            Record("r:cron:fees"),
        ])
        .await;

        let restart_and_call = async || {
            let calls = Box::pin(async {
                create_table(self.db).await.expect("it has started before");
                Refund::execute::<D>(self.db, 1).await.expect("it pays");
                [top_up::<D>(self.db, 2).await, fees::<D>(self.db).await]
            });
            self.manager("r:", "").scope(calls).await
        };
        for _ in 0..2 {
            for result in restart_and_call().await {
                let error = result.expect_err("it would not find the later build's records");
                assert!(error.to_string().contains("has lost the key"), "{error}");
            }
        }

        // These show that the later build has retired the keys. The job's record is not a run's.
        self.add(&[Record("r:top-up:1:v1"), Record("r:job:fees")])
            .await;
        let [payment, job] = restart_and_call().await;
        payment.expect("it pays");
        assert_matches!(job, Err(LockError::Unreadable { .. }));
    }

    async fn check_tenant_that_pays_first(&self) {
        for prefix in ["t:", ""] {
            self.reset(&[]).await;
            let tenant = self.manager(prefix, "");
            let paid = tenant.scope(Refund::execute::<D>(self.db, 1)).await;
            paid.expect("it pays");
            self.start("a:", "").await.expect("no prefix has changed");
        }
    }

    async fn check_second_prefixes(&self) {
        self.reset(PAID_UNDER_B).await;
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
            Function("c:", TENANT, "old:*", LIVE),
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
                assert!(error.to_string().contains(LOST), "{error}");
            }
        }
    }

    async fn check_many_rows(&self) {
        self.reset(&[Function("d:", TOP_UP, "old:*", LIVE), Record("d:old:1")])
            .await;
        for number in 0..250 {
            let key = format!("d:lock-runtime:outline:billing+lib f{number} = f{number}:*");
            plant(self.db, &key, FOREIGN.owner, None).await;
        }
        self.start("d:", "")
            .await
            .expect_err("the edit is on the second page");
    }

    /// The lost key's only record comes after a page of another key's records.
    async fn check_records_behind_other_keys(&self) {
        self.reset(&[
            Function("e:", TOP_UP, "old:*:refund", LIVE),
            Record("e:old:999:refund"),
        ])
        .await;
        for number in 100..300 {
            let key = format!("e:old:{number}:pay");
            plant(self.db, &key, "ended", Some(LATER)).await;
        }

        let error = self.start("e:", "").await.expect_err("the key is edited");
        assert!(error.contains("has lost the key `old:*:refund`"), "{error}");
    }

    /// The only live record comes after a page of expired ones.
    async fn check_expired_records(&self) {
        self.reset(&[
            Prefix("b:"),
            Function("b:", CARD, "old:*", REMOVED),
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
    site.check_rollbacks().await;
    site.check_tenant_that_pays_first().await;
    site.check_second_prefixes().await;
    site.check_first_calls().await;
    site.check_many_rows().await;
    site.check_records_behind_other_keys().await;
    site.check_expired_records().await;
}
