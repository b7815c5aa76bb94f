//! The operators' commands repeat a job whose work a database restore has undone.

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

    let page = include_str!("../../../../docs/operations/jobs.md");
    for line in block(page, "Then clear the job's own record", "sh").lines() {
        let (before, arguments) = line.split_once("lockctl ").unwrap();
        let mut command = std::process::Command::new("env");
        command.args(before.split_whitespace());
        command.arg(lockctl::command().get_program());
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

/// The shell code that runs the command which `kubectl exec` was given.
const EXEC: &str = r#""$@""#;

/// Runs the printed loop with a `kubectl` that starts its command on this machine with `exec`, as if in the pod.
fn clear_inner_jobs(
    fleet: &Fleet,
    postgres: &Postgres,
    limit: &str,
    exec: &str,
) -> std::process::Output {
    let page = include_str!("../../../../docs/operations/jobs.md");
    let script = block(page, "**Clear the records of any inner jobs first**", "sh");
    let script = script.replace("env -u", "kubectl -n shop exec deploy/lockctl -- env -u");
    let script = script.replace("invoice: --json", &format!("invoice: --json {limit}"));
    let kubectl = format!("kubectl() {{ shift 5; {exec}; }}");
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

    let truncated = clear_inner_jobs(&fleet, &postgres, "--limit 2", EXEC);
    let message = String::from_utf8_lossy(&truncated.stderr);
    assert!(
        !truncated.status.success() && message.contains("--limit"),
        "{truncated:?}"
    );
    assert_eq!(bill_all().await, "1");

    let cleared = clear_inner_jobs(&fleet, &postgres, "", EXEC);
    assert!(cleared.status.success(), "{cleared:?}");
    assert_eq!(bill_all().await, "4");
}

#[tokio::test]
async fn an_interrupted_loop_fails_and_can_be_repeated() {
    let fleet = Fleet::of([lock_tests::RedisServer::options().also_permitted("+scan")]);
    let (postgres, db) = start().await;
    let locks = fleet.patient_manager().await;
    let bill_all = async || {
        for tenant in ["a", "b", "c"] {
            locks.scope(bill(&db, tenant, 1)).await.unwrap();
        }
        rows(&postgres)
    };
    assert_eq!(bill_all().await, "3");

    let redis = fleet.servers()[0].pid().unwrap();
    let disconnect = format!("{EXEC}; false");
    let crash = "kill -KILL $BASHPID".to_owned();
    let outage = format!(
        "kill -STOP {redis}; {EXEC} && code=0 || code=$?; kill -CONT {redis}; return $code"
    );
    for fault in [disconnect, crash, outage] {
        postgres.query("TRUNCATE ledger, lock_claims_v1");
        let exec = format!("if [[ $* == *invoice:b ]]; then {fault}; else {EXEC}; fi");
        let interrupted = clear_inner_jobs(&fleet, &postgres, "", &exec);
        assert!(!interrupted.status.success(), "{fault}: {interrupted:?}");
        // The job runs before the operator tries again, and bills the tenants that were cleared.
        let billed = bill_all().await;
        assert!(billed == "1" || billed == "2", "{fault}: {billed}");

        let cleared = clear_inner_jobs(&fleet, &postgres, "", EXEC);
        assert!(cleared.status.success(), "{fault}: {cleared:?}");
        assert_eq!(bill_all().await, "3", "{fault}");
    }
}
