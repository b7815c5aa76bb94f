//! The runbook's commands repeat a job whose work a database restore has undone.

use super::block;
use crate::transactions::*;
use lock_runtime::distributed_lock;
use lock_tests::processes::lockctl;
use lock_tests::{DEADLINE, Fleet, eventually};

#[distributed_lock(key = "cron:invoices", cron = format!("0 {hour} * * *"), catch_up = "2h", wait = "20s", database = db, transaction = tx, max_hold = "30d")]
async fn book_invoices(db: PgPool, hour: u64) -> Result<(), Error> {
    book(tx, "1", "invoice").await.map(drop)
}

#[tokio::test]
async fn the_job_skips_until_it_is_cleared_and_requested() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    let hour = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 % 24;
    let reader = db.clone();
    let job = move || book_invoices(db.clone(), hour);
    let locks = fleet.patient_manager().await;
    tokio::spawn(locks.repeat(job.clone()));
    eventually(DEADLINE, "the run is recorded", || {
        fleet.nodes_with("{cron:invoices}:lock-record") == 1
    })
    .await;

    postgres.query("TRUNCATE ledger, lock_claims_v1");
    fleet.patient_manager().await.scope(job()).await.unwrap();
    assert_eq!(rows(&postgres), "0");

    let runbook = include_str!("../../../../deploy/runbook.md");
    for line in block(runbook, "Then clear the job's own record", "sh").lines() {
        let (_, arguments) = line.split_once(" -- lockctl ").unwrap();
        let mut command = lockctl::command();
        command.args(arguments.split(' ')).envs([
            ("LOCK_NODES", fleet.lock_nodes()),
            ("LOCK_ACCEPT", "no-prefix".into()),
            ("LOCK_DATABASE", postgres.url()),
            ("LOCK_NODE_TIMEOUT_MS", "5000".into()),
        ]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    // A replica looks for requests once a minute.
    let limit = Duration::from_mins(1) + DEADLINE;
    let is_booked = || async {
        let count = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM ledger");
        count.fetch_one(&reader).await.unwrap() == 1
    };
    lock_tests::eventually_async(limit, "the job runs again", is_booked).await;
}

#[distributed_lock(key = "invoice:{tenant}", tick = month, wait = "20s", database = db, transaction = tx, max_hold = "30d")]
async fn bill(db: &PgPool, tenant: &str, month: u64) -> Result<(), Error> {
    book(tx, tenant, "invoice").await.map(drop)
}

/// Runs the printed loop with a `kubectl` that starts its command on this machine, as if in the pod.
fn clear_inner_jobs(fleet: &Fleet, postgres: &Postgres, limit: &str) -> std::process::Output {
    let runbook = include_str!("../../../../deploy/runbook.md");
    let script = block(
        runbook,
        "**Clear the records of any inner jobs first**",
        "sh",
    );
    let script = script.replace("invoice: --json", &format!("invoice: --json {limit}"));
    let kubectl = r#"kubectl() { shift 5; "$@"; }"#;
    let program = std::path::PathBuf::from(lockctl::command().get_program());
    let path = format!(
        "{}:{}",
        program.parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );

    let mut bash = std::process::Command::new("bash");
    bash.args(["-c", &format!("{kubectl}\n{script}")]).envs([
        ("PATH", path),
        ("LOCK_NODES", fleet.lock_nodes()),
        ("LOCK_ACCEPT", "no-prefix".into()),
        ("LOCK_DATABASE", postgres.url()),
        ("LOCK_NODE_TIMEOUT_MS", "5000".into()),
    ]);
    bash.output().unwrap()
}

#[tokio::test]
async fn the_loop_bills_only_the_tenants_that_the_restore_has_undone() {
    let fleet = Fleet::of([lock_tests::RedisServer::options().also_permitted("+scan")]);
    let (postgres, db) = start().await;
    let locks = fleet.patient_manager().await;
    let tenants = ["before", "a b", "$(false); 'x' \"y\" \\ *", "two\nlines"];
    let bill_all = async || {
        for tenant in tenants {
            locks.scope(bill(&db, tenant, 1)).await.unwrap();
        }
        rows(&postgres)
    };
    locks.scope(bill(&db, tenants[0], 1)).await.unwrap();
    postgres.query(
        "CREATE TABLE old_ledger AS TABLE ledger; CREATE TABLE old_claims AS TABLE lock_claims_v1",
    );
    assert_eq!(bill_all().await, "4");
    postgres.query(
        "TRUNCATE ledger, lock_claims_v1; INSERT INTO ledger TABLE old_ledger; INSERT INTO lock_claims_v1 TABLE old_claims",
    );
    assert_eq!(bill_all().await, "1");

    let truncated = clear_inner_jobs(&fleet, &postgres, "--limit 2");
    let message = String::from_utf8_lossy(&truncated.stderr);
    assert!(
        !truncated.status.success() && message.contains("--limit"),
        "{truncated:?}"
    );
    assert_eq!(bill_all().await, "1");

    let cleared = clear_inner_jobs(&fleet, &postgres, "");
    assert!(cleared.status.success(), "{cleared:?}");
    assert_eq!(bill_all().await, "4");
}
