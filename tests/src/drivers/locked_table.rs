//! Clients give up while another session has locked a table, as a migration does.

use super::{Driver, insert_then, lock, start};
use crate::processes::Peer;
use crate::{DEADLINE, Postgres, eventually, eventually_async};
use futures_util::future::join_all;
use std::time::{Duration, Instant};
use tokio::time::timeout;

const POOL_SIZE: u32 = 2;

/// Longer than a driver waits before it closes the connection of a cancelled statement.
const STALL: Duration = Duration::from_secs(12);

fn waiting(postgres: &Postgres) -> u32 {
    let count = postgres.query("SELECT count(*) FROM pg_locks WHERE NOT granted");
    count.parse().expect("a count")
}

/// The count can double for a moment, until the server notices that the pool has replaced a connection.
pub async fn the_server_keeps_about_as_many_backends_as_the_pool_allows<D: Driver>() {
    let (postgres, pool) = start::<D>(POOL_SIZE).await;
    let mut migration = Peer::start(postgres.client());
    migration.write_line("BEGIN; LOCK ledger;");
    migration.expect("BEGIN").await;
    migration.expect("LOCK TABLE").await;
    let calls = || {
        let locks = [lock("required"), lock("optional").redis_is_optional()];
        join_all(locks.map(|lock| insert_then::<D>(lock, &pool, "SELECT 1")))
    };

    tokio::select! {
        ended = calls() => panic!("they have not waited: {ended:?}"),
        () = eventually(DEADLINE, "both wait", || waiting(&postgres) == POOL_SIZE) => {}
    }
    let began = Instant::now();
    while began.elapsed() < STALL {
        drop(timeout(Duration::from_millis(200), calls()).await);
        let waiting = waiting(&postgres);
        assert!(waiting <= 2 * POOL_SIZE, "{waiting} backends");
    }

    // Without further calls, a backend that does not notice its closed connection would wait forever.
    eventually(DEADLINE, "the replaced backends end", || {
        waiting(&postgres) <= POOL_SIZE
    })
    .await;

    migration.write_line("ROLLBACK;");
    eventually_async(DEADLINE, "calls commit again", || {
        insert_then::<D>(lock("later"), &pool, "SELECT 1")
    })
    .await;
    assert_eq!(postgres.query("SELECT count(*) FROM ledger"), "1");
}

/// PostgreSQL before version 14 rejects the setting that ends abandoned statements. The pool is smaller than the number
/// of calls, so a connection on which the setting has failed must be usable again, or be replaced.
pub async fn the_first_calls_of_a_process_work_on_each_server<D: Driver>() {
    crate::logs::capture();
    let (postgres, pool) = start::<D>(POOL_SIZE).await;
    let calls = (0..6).map(|number| {
        let mut lock = lock(&number.to_string());
        if number % 2 == 0 {
            lock = lock.redis_is_optional();
        }
        insert_then::<D>(lock, &pool, "SELECT 1")
    });
    for ended in join_all(calls).await {
        ended.expect("it commits");
    }
    assert_eq!(postgres.query("SELECT count(*) FROM ledger"), "6");

    let is_old =
        postgres.query("SELECT current_setting('server_version_num')::int < 140000") == "t";
    let log = crate::logs::captured();
    let warnings = log.matches("set statement_timeout below 10 s").count();
    assert_eq!(warnings, usize::from(is_old), "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}
