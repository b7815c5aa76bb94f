//! A point of no return fails on a frozen server, and leaves no in-doubt marker when that server resumes.

use super::gate::Gate;
use super::late_results::{NODE_TIMEOUT, charge, manager};
use super::{TTL, replicas};
use futures_util::FutureExt;
use lock_runtime::{LockError, LockManager, LockManagerBuilder, NodeSpec};
use lock_tests::{Cluster, DEADLINE, RedisServer, eventually};
use tokio::time::timeout;

const LOCK: &str = "{k}card";
const OTHER_LOCK: &str = "{k}other";

/// Freezes the server just before a point of no return. `meanwhile` runs when the call has ended, or shortly before
/// the silent connection is replaced.
async fn charge_while_frozen(
    locks: &LockManager,
    freeze: impl FnOnce(),
    meanwhile: impl AsyncFnOnce(),
) -> Result<(), LockError> {
    let gate = Gate::new(1);
    let call = charge(locks, &gate).shared();
    let fault = async {
        gate.inject(freeze).await;
        drop(timeout(4 * NODE_TIMEOUT, call.clone()).await);
        meanwhile().await;
    };
    tokio::join!(call.clone(), fault).0
}

async fn assert_retry_passes(builder: LockManagerBuilder) {
    let locks = manager(builder).await;
    charge(&locks, &Gate::new(0)).await.unwrap();
}

/// A process that exits sends no retries, and Redis reads only the first few kilobytes from its closed connection. The
/// withdrawal must therefore be written at once, ahead of the process's later requests.
async fn assert_leaves_no_marker(builder: LockManagerBuilder, server: &RedisServer) {
    let locks = manager(builder.clone()).await;
    let other = locks.lock(OTHER_LOCK).ttl(TTL).acquire().await.unwrap();
    server.set_config("slowlog-max-len", "10000");
    server.set_config("slowlog-log-slower-than", "0");
    let charged = charge_while_frozen(&locks, || server.pause(), async || drop(other)).await;
    assert!(charged.unwrap_err().is_outage());
    server.resume();
    eventually(DEADLINE, "the locks and the marker are gone", || {
        !server.exists(LOCK) && !server.exists(OTHER_LOCK) && server.keys("*:lock-doubt").is_empty()
    })
    .await;
    assert!(deleted_at(server, "card:lock-doubt") < deleted_at(server, OTHER_LOCK));
    assert_retry_passes(builder).await;
}

/// Returns the position in the slow log of the first command that deleted a key with this suffix.
fn deleted_at(server: &RedisServer, suffix: &str) -> u64 {
    type Entry = (u64, u64, u64, Vec<String>, String, String);
    let log: Vec<Entry> = server.command(&["SLOWLOG", "GET", "10000"]);
    let deletion = log
        .iter()
        .rfind(|(_, _, _, words, ..)| words[0].starts_with("DEL") && words[1].ends_with(suffix));
    deletion.unwrap_or_else(|| panic!("{suffix}: {log:?}")).0
}

#[tokio::test]
async fn on_a_single_server() {
    let server = RedisServer::start();
    assert_leaves_no_marker(
        LockManager::builder().prefix("").node(server.url()),
        &server,
    )
    .await;
}

#[tokio::test]
async fn in_a_cluster() {
    let cluster = Cluster::options().node_timeout(TTL).start().await;
    assert_leaves_no_marker(cluster.builder(), cluster.owner_of("k")).await;
}

#[tokio::test]
async fn with_a_redis_replica() {
    let (primary, _replicas) = replicas::start(1).await;
    let node = NodeSpec::from(primary.url()).replicas(1);
    assert_leaves_no_marker(LockManager::builder().prefix("").node(node), &primary).await;
}

#[tokio::test]
async fn a_replaced_primary_that_resumes_lets_no_call_pass() {
    let (primary, replicas) = replicas::start(1).await;
    let locks = manager(LockManager::builder().prefix("").node(primary.url())).await;
    let fail_over = || {
        primary.pause();
        replicas[0].command::<()>(&["REPLICAOF", "NO", "ONE"]);
    };
    let charged = charge_while_frozen(&locks, fail_over, async || primary.resume()).await;
    // The new primary has no marker, so a retry passes there once the lock has expired.
    replicas[0].command::<()>(&["DEL", LOCK]);
    assert_retry_passes(LockManager::builder().prefix("").node(replicas[0].url())).await;
    assert!(charged.unwrap_err().is_outage());
}
