//! `create_table` refuses a program whose key or prefix was edited. Each case plants the rows of an earlier build.

use super::{Db, Pool, with_database};
use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager};
use lock_tests::drivers::once_per::query;
use lock_tests::drivers::outlines::*;
use lock_tests::{RedisServer, patient_builder};
use std::assert_matches;

const OTHER: &str = "lock_tests::former::credit";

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
type Case<'a> = (&'a [Row], Option<&'a str>);

fn refused<'a>(rows: &'a [Row], part: &'a str) -> Case<'a> {
    (rows, Some(part))
}

fn starts(rows: &[Row]) -> Case<'_> {
    (rows, None)
}

cases! {
    check:
    an_edited_key => refused(
        &[Function("a:", TOP_UP, "old:*", LIVE), OLD],
        LOST,
    ),
    an_edited_key_without_transaction => refused(
        &[Function("a:", CARD, "old:*", LIVE), OLD],
        LOST,
    ),
    a_function_renamed_with_its_key => refused(
        &[Function("a:", OTHER, "old:*", LIVE), OLD],
        LOST,
    ),
    a_name_replaced_with_its_key => refused(
        &[Function("a:", "pay out", "old:*", LIVE), OLD],
        LOST,
    ),
    an_edit_after_format_7 => refused(
        &[Function("a:", TOP_UP, "old:*", FORMAT_7), OLD],
        LOST,
    ),
    an_edit_after_format_8 => refused(
        &[Function("a:", CARD, "old:*", FORMAT_8), OLD],
        LOST,
    ),
    a_function_that_returns_with_another_key => refused(
        &[Function("a:", TOP_UP, "old:*", REMOVED), OLD],
        LOST,
    ),
    a_method_that_returns_with_another_key => refused(
        &[Function("a:", REFUND, "old:*", REMOVED), OLD],
        LOST,
    ),
    another_types_removed_method => starts(
        &[Function("a:", TRIAL, "old:*", REMOVED), OLD],
    ),
    a_lost_key_without_records => starts(
        &[Function("a:", OTHER, "old:*", LIVE)],
    ),
    a_function_that_an_earlier_deploy_has_removed => starts(
        &[Function("a:", OTHER, "old:*", REMOVED), OLD],
    ),
    a_function_that_only_format_7_knows => starts(
        &[Function("a:", OTHER, "old:*", FORMAT_7), OLD],
    ),
    a_function_of_the_packages_binary => starts(
        &[Function("a:", OTHER, "old:*", IN_BINARY), OLD],
    ),
    another_service => starts(
        &[Function("a:", "billing::credit", "old:*", FOREIGN), OLD],
    ),
    a_key_that_has_records_but_no_row => starts(
        &[
            Function("a:", TOP_UP, "old:*", FORMAT_7),
            OLD,
            Record("a:top-up:1:v1"),
        ],
    ),
    records_without_any_function => starts(&[OLD]),
}

cases! {
    check:
    a_changed_prefix => refused(
        PAID_UNDER_B,
        "under the prefix `b:`, and none under `a:`",
    ),
    a_changed_prefix_after_format_8 => refused(
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", FORMAT_8),
            Record("b:card:1"),
        ],
        "restore the old prefix",
    ),
    a_first_prefix_after_format_7 => refused(
        &[Function("", CARD, "card:*", FORMAT_7), Record("card:1")],
        "remove the prefix",
    ),
    a_change_to_the_prefix_of_a_function_with_manager => refused(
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
    another_prefix_without_records => starts(
        &[Prefix("b:"), Function("b:", CARD, "card:*", LIVE)],
    ),
    two_prefixes_with_records => starts(
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", LIVE),
            Record("b:card:1"),
            Record("a:card:1"),
        ],
    ),
    a_second_prefix_that_format_7_knows => starts(
        &[
            Prefix("b:"),
            Function("b:", CARD, "card:*", LIVE),
            Record("b:card:1"),
            Function("a:", CARD, "card:*", FORMAT_7),
        ],
    ),
    another_services_prefix => starts(
        &[
            Prefix("b:"),
            Function("b:", "billing::credit", "card:*", FOREIGN),
            Record("b:card:1"),
        ],
    ),
    the_records_of_a_test => starts(&[Record("card:1")]),
    the_rows_of_a_test_in_format_8 => starts(
        &[Function("", CARD, "card:*", FORMAT_8), Record("card:1")],
    ),
    a_prefix_that_only_a_function_with_manager_has_used => starts(
        &[
            Prefix("b:"),
            Function("b:", TENANT, "tenant:*", LIVE),
            Record("b:tenant:1"),
        ],
    ),
}

struct Site<'a> {
    db: &'a Pool,
    redis: RedisServer,
}

impl<'a> Site<'a> {
    fn new(db: &'a Pool) -> Self {
        let redis = RedisServer::start();
        Self { db, redis }
    }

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
}

async fn check(db: &Pool, (rows, refusal): Case<'_>) {
    let site = Site::new(db);
    site.reset(rows).await;
    match (site.start("a:", "").await, refusal) {
        (Ok(()), None) => {}
        (Err(error), Some(part)) => assert!(error.contains(part), "{error}"),
        (other, _) => panic!("{other:?}"),
    }
    let has_written = site.has(&format!("expires_ms <> {LATER}")).await;
    assert_eq!(has_written, refusal.is_none());
}

/// The build with `top-up:*:v1` and `job:fees` returns after one with other keys.
#[tokio::test]
async fn a_rollback_refuses_only_the_edited_functions() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(&[]).await;
        site.start("r:", "").await.expect("the first build starts");
        site.add(&[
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
                create_table(db).await.expect("it has started before");
                Refund::execute::<Db>(db, 1).await.expect("it pays");
                [top_up::<Db>(db, 2).await, fees::<Db>(db).await]
            });
            site.manager("r:", "").scope(calls).await
        };
        for _ in 0..2 {
            for result in restart_and_call().await {
                let error = result.expect_err("it would not find the later build's records");
                assert!(error.to_string().contains("has lost the key"), "{error}");
            }
        }

        // These show that the later build has retired the keys. The job's record is not a run's.
        site.add(&[Record("r:top-up:1:v1"), Record("r:job:fees")])
            .await;
        let [payment, job] = restart_and_call().await;
        payment.expect("it pays");
        assert_matches!(job, Err(LockError::Unreadable { .. }));
    })
    .await;
}

#[tokio::test]
async fn a_tenant_that_pays_first_is_no_changed_prefix() {
    with_database(async |db| {
        let site = Site::new(db);
        for prefix in ["t:", ""] {
            site.reset(&[]).await;
            let tenant = site.manager(prefix, "");
            let paid = tenant.scope(Refund::execute::<Db>(db, 1)).await;
            paid.expect("it pays");
            site.start("a:", "").await.expect("no prefix has changed");
        }
    })
    .await;
}

#[tokio::test]
async fn a_second_prefix_must_be_accepted_unless_it_is_a_tenants() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(PAID_UNDER_B).await;
        // A tenant's manager is not the process's, whether a function names it or runs in its scope.
        let tenant = site.manager("t:", "");
        for_tenant::<Db>(db, &tenant, 1).await.expect("it pays");
        tenant
            .scope(Refund::execute::<Db>(db, 1))
            .await
            .expect("it pays");
        LockManager::in_memory()
            .scope(create_table(db))
            .await
            .expect("a test");

        let error = site.start("a:", "").await.expect_err("the prefix is new");
        assert!(error.contains(r#"`.accept("new-prefix")`"#), "{error}");
        site.start("a:", "new-prefix")
            .await
            .expect("it is accepted");
        site.start("a:", "").await.expect("it is known");
    })
    .await;
}

/// Without `create_table`, only the edited function is refused.
#[tokio::test]
async fn a_first_call_is_refused_after_an_edit() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(&[
            Function("c:", CARD, "old:*", LIVE),
            Function("c:", TENANT, "old:*", LIVE),
            Record("c:old:1"),
        ])
        .await;

        let locks = site.manager("c:", "");
        for _ in 0..2 {
            locks
                .scope(Refund::execute::<Db>(db, 1))
                .await
                .expect("it pays");
            let charged = locks.scope(card::<Db>(db.clone(), 1)).await;
            for refused in [charged, for_tenant::<Db>(db, &locks, 1).await] {
                let error = refused.expect_err("it is edited");
                assert!(error.to_string().contains(LOST), "{error}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn an_edit_is_found_among_many_rows() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(&[Function("d:", TOP_UP, "old:*", LIVE), Record("d:old:1")])
            .await;
        for number in 0..250 {
            let key = format!("d:lock-runtime:outline:billing+lib f{number} = f{number}:*");
            plant(db, &key, FOREIGN.owner, None).await;
        }
        site.start("d:", "")
            .await
            .expect_err("the edit is on the second page");
    })
    .await;
}

/// The lost key's only record comes after a page of another key's records.
#[tokio::test]
async fn a_record_is_found_behind_other_keys() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(&[
            Function("e:", TOP_UP, "old:*:refund", LIVE),
            Record("e:old:999:refund"),
        ])
        .await;
        for number in 100..300 {
            let key = format!("e:old:{number}:pay");
            plant(db, &key, "ended", Some(LATER)).await;
        }

        let error = site.start("e:", "").await.expect_err("the key is edited");
        assert!(error.contains("has lost the key `old:*:refund`"), "{error}");
    })
    .await;
}

/// The only live record comes after a page of expired ones.
#[tokio::test]
async fn a_record_is_found_behind_expired_ones() {
    with_database(async |db| {
        let site = Site::new(db);
        site.reset(&[
            Prefix("b:"),
            Function("b:", CARD, "old:*", REMOVED),
            Record("b:old:1"),
            Record("b:card:999"),
        ])
        .await;
        for number in 100..350 {
            plant(db, &format!("b:card:{number}"), "ended", Some(1)).await;
        }
        site.start("b:", "").await.expect("the key is deployed");
        site.start("a:", "").await.expect_err("the prefix is new");
    })
    .await;
}
