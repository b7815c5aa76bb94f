//! This version reads what all releases stored. The values were copied from their servers, so never update them.
//!
//! Locks, fencing tokens and markers exist since db00b39, records since 8cbbeeb, and results since ae43821.
//! Marks and the table exist since 154b3dc. Marks in the table and requests for runs exist since 312bd0e.
//! Both formats of the waiters' key are tested in `node::redis::tests` of the library.

use super::pay;
use lock_runtime::admin::LockStatus;
use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{Fleet, Postgres, ready};
use sqlx::PgPool;
use std::assert_matches;
use std::time::{Duration, SystemTime};

const LOCK: &str = "b61c30ccbd5e50af3970072377fae3fa pod-a";
const FORCED: &str = "forced:b61c30ccbd5e50af3970072377fae3fa pod-a";
const FENCE: &str = "1798159145006693";
const TICK: u64 = 1_798_159_144;
const TICK_RECORD: &str = "000000000000000000000000000000179815914400001798159144002374 691200025 691200000 0 \
                           e6cf68b8da6a2c8f75256d646f1fb7b2 pod-a";
const EVERY_RECORD: &str = "000000000000000000000000000000000000000000001798159266846589 86400033 86400000 60000 \
                            05f5df28c5a126559f7195b02e5a1d9b pod-a";
const CLEARED_RECORD: &str =
    "000017981591445697210000000000000000000000001798159144569721 691200000 691200000 0 ";
const RESULT: &str = "1 00001798239414272268 v c7d394834e6753277274f4123037eec361c0f83002097e815df8dec06e62f2fe \"first\"";
const RESULT_WITHOUT_VALUE: &str = "1 00001798239414398561 n c7d394834e6753277274f4123037eec361c0f83002097e815df8dec06e62f2fe \
                                    it has 100002 bytes, and max_result_size is 65536";
const CLEARED_RESULT: &str = "1 00001798239414333541 c - ";
const MARK: &str = "1 1798281357152450 86400000";
const TABLE: [&str; 2] = [
    "CREATE TABLE lock_claims_v1 (key BYTEA PRIMARY KEY, owner BYTEA NOT NULL, receipt BYTEA, \
     receipt_ends_ms BIGINT NOT NULL DEFAULT 0, expires_ms BIGINT NOT NULL DEFAULT 0)",
    "CREATE INDEX lock_claims_v1_expires ON lock_claims_v1 (expires_ms)",
];
const RESULT_RECEIPT: &str =
    "1 result b5b9dab59734299072572b4fb49df1accc57928d21ebed8813beff584823cefc \"first\"";
const RUN_RECEIPT: &str = "1 run 1798159144 691200000 10af0158ef09e27678fd42a57ae11483";
const MARK_RECEIPT: &str =
    "1 mark b5b9dab59734299072572b4fb49df1accc57928d21ebed8813beff584823cefc 31536000000 -";
const RECEIPT_WITHOUT_VALUE: &str = "1 novalue b5b9dab59734299072572b4fb49df1accc57928d21ebed8813beff584823cefc \
                                     it has 100002 bytes, and max_result_size is 65536";
const CRON_RECORD: &str = "00000000000000000000000000017672256000000000179836267520387400000001798761600000 \
                           70956000003 70956000000 0 5e250627c4bb454ab05a377e81d7ec0c";
const RERUNS: &str = "4245842590 0 6f74686572\n";

const RESULT_KEY: &str = "{pay}:lock-result";
const RECORD_KEY: &str = "{job}:lock-record";
const DAY_MS: u64 = 86_400_000;
const MINUTE: Duration = Duration::from_mins(1);

fn store(fleet: &Fleet, key: &str, value: &str, millis: u64) {
    for server in fleet.servers() {
        server.command::<()>(&["SET", key, value, "PX", &millis.to_string()]);
    }
}

async fn start_with(key: &str, value: &str, millis: u64) -> (Fleet, LockManager) {
    let fleet = Fleet::start(3);
    // With this clock, a large fencing token can only come from a stored value.
    let clock = || SystemTime::UNIX_EPOCH + Duration::from_secs(TICK - 3600);
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_secs(5))
        .wall_clock(clock);
    let locks = locks.build().expect("the settings are valid");
    ready(&locks).await;
    store(&fleet, key, value, millis);
    (fleet, locks)
}

async fn database_with(key: &str, receipt: &str) -> (Postgres, PgPool) {
    let postgres = Postgres::start();
    postgres.query(&TABLE.join(";"));
    postgres.query(&format!(
        "INSERT INTO lock_claims_v1 SELECT '{key}', 'ended', '{receipt}', ends, ends \
         FROM CAST(extract(epoch FROM now()) * 1000 + {DAY_MS} AS bigint) ends"
    ));
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    create_table(&db).await.unwrap();
    (postgres, db)
}

async fn run_tick(locks: &LockManager, tick: u64) -> Result<(), LockError> {
    locks
        .lock("job")
        .ttl(MINUTE)
        .tick(tick)
        .run(|_| async {})
        .await
}

#[tokio::test]
async fn a_lock_is_busy_and_names_its_holder() {
    for value in [LOCK, FORCED] {
        let (_fleet, locks) = start_with("job", value, DAY_MS).await;
        let error = locks
            .lock("job")
            .ttl(MINUTE)
            .acquire()
            .await
            .expect_err("the lock is held");
        assert!(error.is_busy(), "{error}");
        match (
            value,
            locks.inspect("job").await.expect("a valid key").status(),
        ) {
            (LOCK, LockStatus::Held { owner, .. }) | (FORCED, LockStatus::Forced { owner, .. }) => {
                assert_eq!(owner.label(), Some("pod-a"));
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Before ae43821, a lock had no label by default.
#[tokio::test]
async fn a_lock_without_a_label_is_held() {
    let (token, _) = LOCK.split_once(' ').expect("the lock has a label");
    let (_fleet, locks) = start_with("job", token, DAY_MS).await;
    match locks.inspect("job").await.expect("a valid key").status() {
        LockStatus::Held { owner, .. } => assert_eq!(owner.label(), None),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_result_is_returned_only_for_its_request() {
    let (_fleet, locks) = start_with(RESULT_KEY, RESULT, DAY_MS).await;
    assert_eq!(pay(&locks, 500, "again").await.expect("a result"), "first");
    let error = pay(&locks, 900, "again").await.expect_err("a conflict");
    assert_matches!(error, LockError::Conflict { .. });
}

#[tokio::test]
async fn a_result_without_a_value_prevents_a_second_run() {
    let (_fleet, locks) = start_with(RESULT_KEY, RESULT_WITHOUT_VALUE, DAY_MS).await;
    let error = pay(&locks, 500, "again").await.expect_err("no value");
    assert_matches!(error, LockError::Unreadable { .. });
    assert!(error.to_string().contains("100002 bytes"), "{error}");
}

#[tokio::test]
async fn a_cleared_result_is_replaced_once() {
    let (_fleet, locks) = start_with(RESULT_KEY, CLEARED_RESULT, DAY_MS).await;
    for receipt in ["second", "again"] {
        assert_eq!(pay(&locks, 900, receipt).await.expect("a result"), "second");
    }
}

#[tokio::test]
async fn a_mark_puts_its_key_in_doubt() {
    #[distributed_lock(key = "pay", ttl = "60s", remember = "24h", request = (), lease = lease, name = "pay")]
    async fn charge() -> Result<(), LockError> {
        lease.point_of_no_return().await
    }
    let (_fleet, locks) = start_with("{pay}:lock-doubt", MARK, DAY_MS).await;
    let error = locks.scope(charge()).await.expect_err("there is a mark");
    assert_matches!(error, LockError::InDoubt { .. });
}

#[tokio::test]
async fn a_receipt_is_returned_only_for_its_request() {
    #[distributed_lock(key = "pay", ttl = "60s", wait = "60s", remember = "365d", request = &cents, database = db, transaction = tx, name = "pay")]
    async fn book(db: PgPool, cents: u64) -> anyhow::Result<String> {
        let receipt = sqlx::query_scalar("SELECT 'again'");
        Ok(receipt.fetch_one(tx).await?)
    }
    let (_postgres, db) = database_with("pay", RESULT_RECEIPT).await;
    let locks = LockManager::in_memory();
    assert_eq!(locks.scope(book(db.clone(), 500)).await.unwrap(), "first");
    let error = locks.scope(book(db, 900)).await.unwrap_err().downcast();
    assert_matches!(error, Ok(LockError::Conflict { .. }));
}

#[tokio::test]
async fn a_tick_with_a_receipt_is_done_and_the_next_one_commits() {
    #[distributed_lock(key = "job", ttl = "60s", wait = "60s", max_hold = "30d", tick = tick, database = db, transaction = tx, name = "job")]
    async fn job(db: &PgPool, tick: u64) -> anyhow::Result<()> {
        let insert = sqlx::query("INSERT INTO runs DEFAULT VALUES");
        insert.execute(tx).await?;
        Ok(())
    }
    let (postgres, db) = database_with("job", RUN_RECEIPT).await;
    postgres.query("CREATE TABLE runs ()");
    let locks = LockManager::in_memory();
    for (tick, runs) in [(TICK, "0"), (TICK + 1, "1")] {
        locks.scope(job(&db, tick)).await.unwrap();
        assert_eq!(postgres.query("SELECT count(*) FROM runs"), runs);
    }
}

#[tokio::test]
async fn the_next_fencing_token_is_larger() {
    let (_fleet, locks) = start_with("{job}:fence", FENCE, DAY_MS).await;
    let lease = locks.lock("job").ttl(MINUTE).fenced(true).acquire().await;
    let token = lease.expect("the lock is free").fence().unwrap();
    assert!(token > FENCE.parse::<u64>().expect("a number"), "{token}");
}

#[tokio::test]
async fn a_tick_is_done_and_the_next_one_runs() {
    let (_fleet, locks) = start_with(RECORD_KEY, TICK_RECORD, 8 * DAY_MS).await;
    let inspection = locks.inspect("job").await.expect("a valid key");
    let last = inspection.last_run.expect("there is a record");
    assert_eq!((last.tick, last.owner.label()), (TICK, Some("pod-a")));
    let error = run_tick(&locks, TICK).await.expect_err("the tick is done");
    assert!(error.is_already_done(), "{error}");
    run_tick(&locks, TICK + 1).await.expect("a new tick");
}

#[tokio::test]
async fn a_period_is_done_until_it_is_over() {
    let (fleet, locks) = start_with(RECORD_KEY, EVERY_RECORD, DAY_MS).await;
    let run = || {
        locks
            .lock("job")
            .ttl(MINUTE)
            .every(MINUTE)
            .run(|_| async {})
    };
    let error = run().await.expect_err("the period is done");
    assert!(error.is_already_done(), "{error}");
    store(&fleet, RECORD_KEY, EVERY_RECORD, DAY_MS - 60_000);
    run().await.expect("the record is a minute old");
}

#[tokio::test]
async fn a_cleared_job_runs_once_more() {
    let (_fleet, locks) = start_with(RECORD_KEY, CLEARED_RECORD, 8 * DAY_MS).await;
    assert!(
        locks
            .inspect("job")
            .await
            .expect("a valid key")
            .last_run
            .is_none()
    );
    run_tick(&locks, TICK).await.expect("the job was cleared");
    let error = run_tick(&locks, TICK).await.expect_err("the tick is done");
    assert!(error.is_already_done(), "{error}");
}

#[tokio::test]
async fn a_young_server_votes_only_with_its_own_marker() {
    let fleet = Fleet::start(3);
    let run_id = |node: usize| -> String {
        let info: redis::InfoDict = fleet.servers()[node].command(&["INFO", "server"]);
        info.get("run_id").expect("a server has an id")
    };
    let restarted = "bb4370d5652f949a258576e3e0f3ab040679adf4".to_owned();
    for (server, marker) in fleet
        .servers()
        .iter()
        .zip([run_id(0), run_id(1) + "/60000", restarted])
    {
        server.command::<()>(&["SET", "lock-runtime:votes", &marker, "EX", "604800"]);
    }
    let locks = fleet.patient_manager().await;
    let inspection = locks.inspect("job").await.expect("a valid key");
    let votes = inspection.nodes.iter().map(|node| node.abstains.is_none());
    assert_eq!(
        votes.collect::<Vec<_>>(),
        [true, true, false],
        "{inspection}"
    );
}

#[tokio::test]
async fn a_mark_or_a_result_without_a_value_in_the_table_prevents_a_charge() {
    #[distributed_lock(key = "pay", ttl = "60s", wait = "60s", remember = "365d", request = &cents, database = db, lease = lease, name = "pay")]
    async fn charge(db: PgPool, cents: u64) -> Result<(), LockError> {
        lease.point_of_no_return().await
    }
    let locks = LockManager::in_memory();
    let (_postgres, db) = database_with("pay", MARK_RECEIPT).await;
    let error = locks.scope(charge(db, 500)).await.unwrap_err();
    assert_matches!(error, LockError::InDoubt { .. });
    let (_postgres, db) = database_with("pay", RECEIPT_WITHOUT_VALUE).await;
    let error = locks.scope(charge(db, 500)).await.unwrap_err();
    assert!(error.to_string().contains("100002 bytes"), "{error}");
}

#[tokio::test]
async fn a_request_for_a_run_and_the_record_of_a_cron_job_are_read() {
    let (fleet, locks) = start_with("lock-runtime:reruns-v1", RERUNS, 3_600_000).await;
    store(&fleet, RECORD_KEY, CRON_RECORD, DAY_MS);
    assert!(
        locks
            .inspect("other")
            .await
            .unwrap()
            .run_requested
            .is_some()
    );
    let last = locks.inspect("job").await.unwrap().last_run.unwrap();
    let at = |seconds| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
    assert_eq!(
        (last.due(), last.next_due),
        (at(1_767_225_600), at(1_798_761_600))
    );
}

/// Format 14.
#[tokio::test]
async fn an_announcement_is_read() {
    let value = "1 @scheduled 5 9\n1 @announced 5 7 billing::settle\tcron 0 3 * * * in UTC";
    let (_fleet, locks) = start_with("{job}:lock-runs", value, 600_000).await;
    let announced = locks.inspect("job").await.unwrap().announcement.unwrap();
    assert_eq!(announced.name, "billing::settle");
    assert_eq!(announced.schedule.unwrap(), "cron 0 3 * * * in UTC");
    let made = std::time::UNIX_EPOCH + Duration::from_millis(7);
    assert_eq!(announced.absent_since, Some(made));
}

/// Format 13.
#[tokio::test]
async fn the_headers_of_recent_runs_are_read() {
    let run = "1 5e250627c4bb454ab05a377e81d7ec0c 5 - 1767225600318 20 failed web-1 pid 7";
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    for (header, is_scheduled) in [
        ("1 @scheduled 17 1767225660000", true),
        ("1 @after -", false),
    ] {
        store(
            &fleet,
            "{job}:lock-runs",
            &format!("{header}\n{run}"),
            DAY_MS,
        );
        let lock = locks.inspect("job").await.unwrap();
        assert_eq!(
            (lock.is_scheduled, lock.is_overdue),
            (is_scheduled, is_scheduled)
        );
        assert_eq!(lock.runs.len(), 1);
    }
}

/// Format 11, and the pause.
#[tokio::test]
async fn recent_runs_and_a_pause_are_read_and_continued() {
    use lock_runtime::admin::RunOutcome::{DidNotFinish, ExceededMaxHold, Succeeded};

    let runs = "1 5e250627c4bb454ab05a377e81d7ec0c 1767225600000 1767225600000 1767225600318 600000 max_hold web-1 pid 7\n\
                1 10af0158ef09e27678fd42a57ae11483 5 - 1767229200000 - running ";
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    store(&fleet, "{job}:lock-runs", runs, DAY_MS);
    run_tick(&locks, 6).await.unwrap();
    lock_tests::eventually_async(lock_tests::DEADLINE, "the run is added", || async {
        let runs = locks.inspect("job").await.unwrap().runs;
        runs.iter()
            .map(|it| it.outcome)
            .eq([Succeeded, DidNotFinish, ExceededMaxHold])
    })
    .await;
    let first = locks.inspect("job").await.unwrap().runs.remove(2);
    assert_eq!(
        (first.owner.label(), first.duration),
        (Some("web-1 pid 7"), Some(10 * MINUTE))
    );

    store(&fleet, "paused", "forced:paused", DAY_MS);
    assert_eq!(
        locks.inspect("paused").await.unwrap().status().name(),
        "paused"
    );
}
