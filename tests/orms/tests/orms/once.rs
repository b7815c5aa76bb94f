//! The printed functions of both ORMs commit once, whatever interrupts them.

use std::time::Duration;

use futures_util::future::join_all;
use lock_runtime::LockManager;
use lock_tests::drivers::Driver;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Postgres, eventually, eventually_async};
use tokio::task::JoinHandle;

use crate::recipes::{with_diesel, with_sea_orm};
use crate::{Deadpool, SeaOrm};

const BOOKINGS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM bookings";

type Calls = [JoinHandle<anyhow::Result<()>>; 2];

/// Each pool has one connection, so a retry needs the one that was interrupted.
struct Shop {
    postgres: Postgres,
    sea: <SeaOrm as Driver>::Pool,
    diesel: <Deadpool as Driver>::Pool,
}

impl Shop {
    async fn start() -> Self {
        let postgres = Postgres::start();
        postgres.query("CREATE TABLE bookings (customer bigint, id bigint)");
        postgres.query(lock_runtime::transaction::CREATE_TABLE);
        Self {
            sea: SeaOrm::pool(&postgres.url(), 1).await,
            diesel: Deadpool::pool(&postgres.url(), 1).await,
            postgres,
        }
    }

    fn call_each(&self, locks: &LockManager) -> Calls {
        let sea = locks.scope(with_sea_orm(self.sea.clone(), 7, 1));
        let diesel = locks.scope(with_diesel(self.diesel.clone(), 7, 2));
        [
            tokio::spawn(async { sea.await.map(drop) }),
            tokio::spawn(async { diesel.await.map(drop) }),
        ]
    }

    /// Both bodies wait at their statement, until the returned client ends its transaction.
    async fn halfway(&self, locks: &LockManager) -> (Calls, Peer) {
        let mut gate = Peer::start(self.postgres.client());
        gate.write_line("BEGIN; LOCK bookings IN SHARE MODE;");
        gate.expect("BEGIN").await;
        gate.expect("LOCK TABLE").await;
        let calls = self.call_each(locks);
        let waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted";
        eventually(DEADLINE, "both wait", || {
            self.postgres.query(waiting) == "2"
        })
        .await;
        (calls, gate)
    }

    /// Each retry has its own manager, so only the table can answer it.
    async fn retry(&self) {
        for _ in 0..2 {
            eventually_async(2 * DEADLINE, "the retries succeed", || async {
                failures(self.call_each(&LockManager::in_memory())).await == 0
            })
            .await;
            assert_eq!(self.postgres.query(BOOKINGS), "1 2");
        }
    }
}

async fn failures(calls: Calls) -> usize {
    let ended = join_all(calls).await.into_iter();
    ended.filter_map(|call| call.unwrap().err()).count()
}

#[tokio::test]
async fn two_customers_can_use_the_same_id() {
    let (shop, locks) = (Shop::start().await, LockManager::in_memory());
    for customer in [7, 8] {
        let sea = with_sea_orm(shop.sea.clone(), customer, 1);
        locks.scope(sea).await.unwrap();
        let diesel = with_diesel(shop.diesel.clone(), customer, 2);
        locks.scope(diesel).await.unwrap();
    }
    assert_eq!(shop.postgres.query(BOOKINGS), "1 1 2 2");
}

#[tokio::test]
async fn a_hang_up_and_a_rollout_let_both_calls_end() {
    let (shop, old) = (Shop::start().await, LockManager::in_memory());
    let (calls, mut gate) = shop.halfway(&old).await;
    for call in calls {
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
    }
    let (report, ()) =
        tokio::join!(biased; old.shutdown(DEADLINE), async { gate.write_line("ROLLBACK;") });
    assert_eq!(
        (report.stopped, &*shop.postgres.query(BOOKINGS)),
        (0, "1 2")
    );
    shop.retry().await;
}

#[tokio::test]
async fn calls_that_are_stopped_halfway_commit_nothing() {
    let (shop, old) = (Shop::start().await, LockManager::in_memory());
    let (calls, mut gate) = shop.halfway(&old).await;
    assert_eq!(old.shutdown(Duration::ZERO).await.stopped, 2);
    assert_eq!(failures(calls).await, 2);
    gate.write_line("ROLLBACK;");
    let open = "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL";
    eventually(DEADLINE, "no transaction is open", || {
        shop.postgres.query(open) == "0"
    })
    .await;
    assert_eq!(shop.postgres.query(BOOKINGS), "");
    shop.retry().await;
}

#[tokio::test]
async fn a_crash_of_the_database_commits_nothing() {
    let mut shop = Shop::start().await;
    let (calls, _gate) = shop.halfway(&LockManager::in_memory()).await;
    shop.postgres.crash();
    assert_eq!(failures(calls).await, 2);
    assert_eq!(shop.postgres.query(BOOKINGS), "");
    shop.retry().await;
}
