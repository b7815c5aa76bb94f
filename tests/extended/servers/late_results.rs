//! The responses to a holder's result and to its in-doubt marker count even if they arrive after `node_timeout`.

use super::gate::Gate;
use super::{TTL, replicas};
use futures_util::future::join_all;
use lock_runtime::{LockError, LockManager, LockManagerBuilder, NodeSpec};
use lock_tests::{
    Cluster, DEADLINE, Fleet, Mode, RedisServer, SentinelDeployment, eventually_blocking, ready,
};
use std::time::Duration;
use tokio::time::sleep;

pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(4);

async fn pay(locks: &LockManager, key: &str, ttl: Duration, gate: &Gate) {
    let gate = gate.clone();
    let request = locks.lock(key).ttl(ttl).wait(DEADLINE).remember(TTL);
    let call = request.run(|_| async move {
        gate.pass().await;
        Ok::<_, LockError>(())
    });
    call.await.unwrap().unwrap();
}

pub(super) async fn charge(locks: &LockManager, gate: &Gate) -> Result<(), LockError> {
    let gate = gate.clone();
    let call = locks
        .lock("{k}card")
        .ttl(TTL)
        .remember(TTL)
        .run(|lease| async move {
            gate.pass().await;
            lease.point_of_no_return().await
        });
    call.await?.map(drop)
}

/// Returns a manager whose scripts are cached on the server.
pub(super) async fn manager(builder: LockManagerBuilder) -> LockManager {
    let locks = builder.node_timeout(NODE_TIMEOUT).build().unwrap();
    ready(&locks).await;
    let request = locks.lock("{k}first").wait(DEADLINE).remember(TTL);
    let call = request.run(|lease| async move { lease.point_of_no_return().await });
    call.await.unwrap().unwrap();
    locks
}

async fn assert_counts(builder: LockManagerBuilder, server: &RedisServer) {
    let locks = manager(builder).await;
    let gate = Gate::new(2);
    let pause = async {
        let read_and_pause = || {
            let token = server.get("{k}:fence").unwrap();
            server.pause();
            token
        };
        let token = gate.inject(read_and_pause).await;
        sleep(PAUSE).await;
        server.resume();
        token
    };
    let ((), charged, token) =
        tokio::join!(pay(&locks, "k", TTL, &gate), charge(&locks, &gate), pause);
    assert_eq!(
        server.get("{k}:fence").unwrap(),
        token,
        "the result was proposed again"
    );
    assert!(server.exists("{k}:lock-result"));
    assert_eq!(locks.stats().results_unconfirmed, 0);
    charged.unwrap();
}

#[tokio::test]
async fn on_a_single_server() {
    let server = RedisServer::start();
    assert_counts(
        LockManager::builder().prefix("").node(server.url()),
        &server,
    )
    .await;
}

#[tokio::test]
async fn in_a_cluster() {
    let cluster = Cluster::options().node_timeout(TTL).start().await;
    assert_counts(cluster.builder(), cluster.owner_of("k")).await;
}

#[tokio::test]
async fn with_sentinel() {
    let deployment = SentinelDeployment::options().start().await;
    let group = deployment.group();
    for sentinel in deployment.sentinels() {
        sentinel.command::<()>(&[
            "SENTINEL",
            "SET",
            group.name(),
            "down-after-milliseconds",
            "60000",
        ]);
    }
    let primary = group.servers().iter().find(|server| server.is_primary());
    assert_counts(
        LockManager::builder()
            .prefix("")
            .node(deployment.url(group)),
        primary.unwrap(),
    )
    .await;
}

#[tokio::test]
async fn with_a_redis_replica() {
    let (primary, _replicas) = replicas::start(1).await;
    let node = NodeSpec::from(primary.url()).replicas(1);
    assert_counts(LockManager::builder().prefix("").node(node), &primary).await;
}

#[tokio::test]
async fn not_without_the_required_redis_replica() {
    let (primary, replicas) = replicas::start(1).await;
    let locks = manager(
        LockManager::builder()
            .prefix("")
            .node(NodeSpec::from(primary.url()).replicas(1)),
    )
    .await;
    let gate = Gate::new(2);
    let pause = async {
        gate.inject(|| {
            replicas[0].kill();
            primary.pause();
        })
        .await;
        sleep(PAUSE).await;
        primary.resume();
    };
    let ((), charged, ()) = tokio::join!(
        pay(&locks, "k", 2 * PAUSE, &gate),
        charge(&locks, &gate),
        pause
    );
    assert!(charged.unwrap_err().is_outage());
    assert_eq!(locks.stats().results_unconfirmed, 1);
}

#[tokio::test]
async fn with_the_marker_in_a_database() {
    let server = RedisServer::start();
    let locks = manager(LockManager::builder().prefix("").node(server.url())).await;
    let options = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    let db = options.connect("sqlite::memory:").await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let gate = Gate::new(1);
    let in_body = gate.clone();
    let call = locks
        .lock("k")
        .ttl(TTL)
        .remember(TTL)
        .database(db)
        .run(|lease| async move {
            in_body.pass().await;
            lease.point_of_no_return().await
        });
    let pause = async {
        gate.inject(|| server.pause()).await;
        sleep(PAUSE).await;
        server.resume();
    };
    tokio::join!(call, pause).0.unwrap().unwrap();
}

/// The TTL ends before the frozen node's connection is closed, as a TTL of 1 s does with the default `node_timeout`.
#[tokio::test]
async fn a_split_vote_does_not_wait_for_a_frozen_node() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = manager(fleet.builder()).await;
    let gate = Gate::new(1);
    let split = gate.inject(|| {
        eventually_blocking(DEADLINE, "all nodes have the lock", || {
            fleet.nodes_with("k") == 3
        });
        fleet.servers()[0].pause();
        fleet.servers()[1].command::<()>(&["SET", "{k}:fence", "4000000000000000"]);
    });
    tokio::join!(pay(&locks, "k", 4 * NODE_TIMEOUT, &gate), split);
    assert_eq!(locks.stats().results_unconfirmed, 0);
    assert_eq!(fleet.nodes_with("{k}:lock-result"), 2);
}

#[tokio::test]
async fn a_dropped_connection_loses_none_of_500_pending_results() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = manager(fleet.builder()).await;
    let proxy = &fleet.proxies()[0];
    let gate = Gate::new(500);
    let keys: Vec<_> = (0..500).map(|number| format!("pay:{number}")).collect();
    let calls = join_all(keys.iter().map(|key| pay(&locks, key, TTL, &gate)));
    let stored = || fleet.servers()[0].keys("{pay:*}:lock-result").len();
    let disconnect = async {
        gate.inject(|| proxy.set(Mode::Blackhole)).await;
        sleep(PAUSE).await;
        proxy.set(Mode::Refuse);
        assert_eq!(stored(), 0);
        proxy.set(Mode::Pass);
    };
    tokio::join!(calls, disconnect);
    assert_eq!(stored(), 500);
    assert_eq!(locks.stats().results_unconfirmed, 0);
    fleet.assert_no_keys("pay:*").await;
}
