//! The recipe for tenants gives each one invoice, whatever interrupts the night.

use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Disk, Fleet, Postgres, eventually, eventually_async};
use std::mem::DropGuard;
use std::time::{Duration, Instant};
include!("tenants.rs");

/// 03:00 on 1 January 2025 in Berlin.
const DUE: u64 = 1_735_696_800;

const BILLED: &str = "SELECT string_agg(tenant::text, ' ' ORDER BY tenant) FROM debits";

fn five_tenants() -> Postgres {
    let postgres = Postgres::start();
    let page = include_str!("../../../../docs/recipes/billing.md");
    let (_, tables) = page.split_once("```sql\n").unwrap();
    postgres.query(tables.split_once("```").unwrap().0);
    postgres.query("INSERT INTO tenants SELECT generate_series(1, 5), '2024-12-31'");
    postgres.query("CREATE TABLE debits (tenant int, day text)");
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres
}

tokio::task_local!(static IS_BROKEN: bool);

async fn debit(tx: &mut sqlx::PgConnection, tenant: i32, day: &str) -> anyhow::Result<()> {
    let insert = sqlx::query("INSERT INTO debits VALUES ($1, $2)");
    insert.bind(tenant).bind(day).execute(tx).await?;
    let is_broken = IS_BROKEN.try_get().unwrap_or(false);
    match tenant {
        2 if is_broken => {
            // The clock resumes when this is stopped, or each wait for the database would time out.
            tokio::time::pause();
            let _until_stopped = DropGuard::new((), |()| tokio::time::resume());
            tokio::time::sleep(Duration::from_hours(1)).await;
            Ok(())
        }
        3 if is_broken => std::panic::resume_unwind(Box::new("by the test")),
        4 if is_broken => anyhow::bail!("no address"),
        _ => Ok(()),
    }
}

#[tokio::test]
async fn a_tenant_that_hangs_panics_or_fails_does_not_block_the_others() {
    lock_tests::require_own_process();
    let postgres = five_tenants();
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let locks = LockManager::in_memory_at(UNIX_EPOCH + Duration::from_secs(DUE));
    let run = |is_broken| IS_BROKEN.scope(is_broken, locks.scope(bill_all(db.clone())));
    let file = tempfile::NamedTempFile::new().unwrap();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(file.reopen().unwrap())
        .init();
    let is_logged = |parts: [&str; 2]| {
        let log = std::fs::read_to_string(&file).unwrap();
        log.lines()
            .any(|line| parts.iter().all(|part| line.contains(part)))
    };
    run(true).await.unwrap_err();
    assert!(is_logged(["tenant=2", "max_hold"]) && is_logged(["tenant=4", "no address"]));
    assert!(is_logged(["tenant=3", "panicked"]));
    assert_eq!(postgres.query(BILLED), "1 5");
    run(false).await.unwrap();
    assert!(is_logged(["job succeeded", "inner_ran=3 inner_skipped=2"]));
    assert_eq!(postgres.query(BILLED), "1 2 3 4 5");
}

/// The 2nd has an invoice from a replica that does not advance `billed_through`, as during the upgrade.
#[tokio::test]
async fn a_later_night_bills_exactly_the_days_that_are_owed() {
    let postgres = five_tenants();
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    postgres.query("INSERT INTO invoices VALUES (2, '2025-01-02')");
    postgres.query("UPDATE tenants SET billed_through = '2025-01-02' WHERE id = 3");
    postgres.query("UPDATE tenants SET billed_through = '2025-01-31' WHERE id > 3");
    let night = async |day: u64| {
        let due = UNIX_EPOCH + Duration::from_secs(DUE + (day - 1) * 86_400);
        let locks = LockManager::in_memory_at(due);
        locks.scope(bill_all(db.clone())).await
    };
    let debits =
        "SELECT string_agg(tenant || ':' || right(day, 1), ' ' ORDER BY tenant, day) FROM debits";
    let dates = "SELECT string_agg(to_char(billed_through, 'DD'), ' ' ORDER BY id) FROM tenants";

    postgres.query(
        "ALTER TABLE debits ADD CONSTRAINT fails CHECK (tenant <> 1 OR day <> '2025-01-02')",
    );
    night(3).await.unwrap_err();
    assert_eq!(postgres.query(debits), "2:1 2:3 3:3");
    assert_eq!(postgres.query(dates), "31 03 03 31 31");

    postgres.query("ALTER TABLE debits DROP CONSTRAINT fails");
    night(4).await.unwrap();
    assert_eq!(
        postgres.query(debits),
        "1:1 1:2 1:3 1:4 2:1 2:3 2:4 3:3 3:4"
    );
    assert_eq!(postgres.query(dates), "04 04 04 31 31");
}

fn replica(fleet: &Fleet, postgres: &Postgres, hangs_at: &str) -> Peer {
    let mut command = example("tenants_service");
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    command.env("DATABASE_URL", postgres.url());
    command.env("NOW", DUE.to_string());
    command.env("HANGS_AT", hangs_at);
    Peer::start(command)
}

/// Returns the output of a replica, up to the first line with this text.
async fn read_until(replica: &mut Peer, text: &str) -> String {
    let mut log = String::new();
    while !log.contains(text) {
        log += &(replica.line().await + "\n");
    }
    log
}

#[tokio::test]
async fn a_rolling_restart_bills_each_tenant_once_and_logs_no_error() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    let mut running = replica(&fleet, &postgres, "2");
    let mut log = String::new();
    for next_hangs_at in ["4", "none"] {
        log += &read_until(&mut running, "hanging").await;
        let mut next = replica(&fleet, &postgres, next_hangs_at);
        log += &read_until(&mut next, "job scheduled").await;
        running.terminate();
        let (status, lines) = running.finish().await;
        assert!(status.success(), "{lines:?}");
        log += &lines.join("\n");
        running = next;
    }
    log += &read_until(&mut running, "inner_ran=1 inner_skipped=4").await;
    assert_billed_once(&fleet, &postgres).await;
    assert_eq!(log.matches("stopped before tenant").count(), 2, "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}

#[tokio::test]
async fn each_tenant_gets_one_invoice_after_a_kill_at_the_third() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    let mut first = replica(&fleet, &postgres, "3");
    read_until(&mut first, "hanging").await;
    first.kill();
    // Either lock can expire first. If it is the outer one, the next replica finds the tenant busy.
    let _: i64 = fleet.servers()[0].command(&["PEXPIRE", "cron:billing", "1"]);
    let _second = replica(&fleet, &postgres, "none");
    assert_billed_once(&fleet, &postgres).await;
}

#[tokio::test]
async fn a_failed_run_is_retried_after_three_minutes() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    postgres.query("ALTER TABLE debits ADD CHECK (tenant <> 3)");
    let mut replica = replica(&fleet, &postgres, "none");
    let log = read_until(&mut replica, "attempt=1 attempts=20").await;
    assert!(log.contains(r#"retry="2025-01-01T02:03:"#), "{log}");
}

/// 00:30 in Berlin is still the previous day in UTC.
#[tokio::test]
async fn moving_the_schedule_in_either_direction_debits_once_a_day() {
    let postgres = five_tenants();
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let fleet = Fleet::start(1);
    for (day, times) in (0..).zip([[(3, 0), (3, 15)], [(3, 15), (3, 0)], [(0, 30), (3, 0)]]) {
        for (hour, minute) in times {
            let now = UNIX_EPOCH + Duration::from_secs(DUE + day * 86_400 + 20 * 60);
            let builder = lock_tests::patient_builder().node(fleet.lock_nodes());
            let locks = builder.wall_clock(move || now).build().unwrap();
            let job = locks
                .lock("cron:billing")
                .cron(&*format!("{minute} {hour} * * *"));
            let job = job.zone("Europe/Berlin").catch_up(Duration::MAX);
            match locks
                .scope(job.run(async |lease| bill(&db, 1, lease.due().unwrap()).await))
                .await
            {
                Ok(billed) => billed.unwrap(),
                Err(error) => assert!(error.is_already_done(), "{error}"),
            }
            assert_eq!(
                postgres.query("SELECT count(*) FROM debits"),
                (day + 1).to_string()
            );
        }
    }
    assert_eq!(
        postgres.query("SELECT min(day), max(day) FROM invoices"),
        "2025-01-01|2025-01-03"
    );
}

/// A replica whose clock starts at the due time.
async fn at_night(fleet: &Fleet) -> LockManager {
    let (due, began) = (UNIX_EPOCH + Duration::from_secs(DUE), Instant::now());
    let builder = lock_tests::patient_builder().node(fleet.lock_nodes());
    let locks = builder
        .wall_clock(move || due + began.elapsed())
        .build()
        .unwrap();
    lock_tests::ready(&locks).await;
    locks
}

/// The third invoice will wait until the returned transaction ends.
async fn close_gate(db: &PgPool) -> sqlx::PgTransaction<'static> {
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT FROM tenants WHERE id = 3 FOR UPDATE");
    close.execute(&mut *gate).await.unwrap();
    gate
}

async fn until_at_the_gate(postgres: &Postgres, replicas: &str) {
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE 'INSERT INTO invoices%'";
    eventually(3 * DEADLINE, "the third invoice waits", || {
        postgres.query(waiting) == replicas
    })
    .await;
    assert_eq!(postgres.query(BILLED), "1 2");
}

#[tokio::test]
async fn each_tenant_gets_one_invoice_after_a_rollout_at_the_third() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let (old, new) = (at_night(&fleet).await, at_night(&fleet).await);
    let gate = close_gate(&db).await;
    start_billing(&old, db.clone());
    until_at_the_gate(&postgres, "1").await;
    start_billing(&new, db);
    assert!(old.shutdown(Duration::ZERO).await.stopped > 0);
    gate.rollback().await.unwrap();
    assert_billed_once(&fleet, &postgres).await;
}

#[tokio::test]
async fn a_replica_that_loses_its_database_leaves_the_remaining_tenants_to_another() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let failing = PgPool::connect(&postgres.url()).await.unwrap();
    let (locks, gate) = (at_night(&fleet).await, close_gate(&db).await);
    let attempt = tokio::spawn(locks.scope(bill_all(failing.clone())));
    until_at_the_gate(&postgres, "1").await;
    start_billing(&at_night(&fleet).await, db);
    // The third tenant keeps its connection, so the fourth is the first to fail.
    tokio::join!(failing.close(), gate.rollback()).1.unwrap();
    let error = attempt.await.unwrap().unwrap_err();
    let error: LockError = error.downcast().unwrap();
    assert!(error.is_outage(), "{error}");
    assert_eq!(error.key(), Some("billing:4"));
    assert_billed_once(&fleet, &postgres).await;
}

#[tokio::test]
async fn a_query_that_never_returns_is_cancelled_in_time_for_another_run() {
    let postgres = five_tenants();
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let locks = LockManager::in_memory_at(UNIX_EPOCH + Duration::from_secs(DUE));
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("LOCK TABLE tenants");
    close.execute(&mut *gate).await.unwrap();
    let attempt = tokio::spawn(locks.scope(bill_all(db.clone())));
    eventually(DEADLINE, "the query for the tenants waits", || {
        postgres.query("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1"
    })
    .await;
    tokio::time::pause();
    let ended = tokio::time::timeout(Duration::from_hours(1), attempt).await;
    tokio::time::resume();
    let error = ended
        .expect("it ends within catch_up")
        .unwrap()
        .unwrap_err();
    assert!(error.to_string().contains("max_hold"), "{error}");
    gate.rollback().await.unwrap();
    locks.scope(bill_all(db)).await.unwrap();
    assert_eq!(postgres.query(BILLED), "1 2 3 4 5");
}

/// Redis comes back without the records of the first two tenants.
#[tokio::test]
async fn each_tenant_gets_one_invoice_after_an_outage_at_the_third() {
    let (fleet, postgres) = (Fleet::start(1), five_tenants());
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let (locks, gate) = (at_night(&fleet).await, close_gate(&db).await);
    let attempt = tokio::spawn(locks.scope(bill_all(db.clone())));
    until_at_the_gate(&postgres, "1").await;
    fleet.servers()[0].kill();
    attempt.await.unwrap().unwrap_err();
    gate.rollback().await.unwrap();
    fleet.servers()[0].restart(Disk::Lose).await;
    start_billing(&at_night(&fleet).await, db);
    assert_billed_once(&fleet, &postgres).await;
}

#[tokio::test]
async fn each_tenant_gets_one_invoice_if_two_replicas_share_no_lock() {
    let postgres = five_tenants();
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    let attempt = || {
        let locks = LockManager::in_memory_at(UNIX_EPOCH + Duration::from_secs(DUE));
        tokio::spawn(locks.scope(bill_all(db.clone())))
    };
    let gate = close_gate(&db).await;
    let first = attempt();
    until_at_the_gate(&postgres, "1").await;
    let second = attempt();
    until_at_the_gate(&postgres, "2").await;
    gate.rollback().await.unwrap();
    first.await.unwrap().unwrap_err();
    // The first replica claims `cron:billing` again for its next tenant, so the second one may fail too.
    if second.await.unwrap().is_err() {
        attempt().await.unwrap().unwrap();
    }
    assert_eq!(postgres.query(BILLED), "1 2 3 4 5");
}

async fn assert_billed_once(fleet: &Fleet, postgres: &Postgres) {
    let locks = fleet.patient_manager().await;
    eventually_async(DEADLINE * 3, "the night has succeeded", || async {
        let job = locks.inspect("cron:billing").await.unwrap();
        job.last_run.is_some()
    })
    .await;
    assert_eq!(postgres.query(BILLED), "1 2 3 4 5");
}
