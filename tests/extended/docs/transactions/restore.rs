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
    for line in block(runbook, "## After a database restore", "sh").lines() {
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
