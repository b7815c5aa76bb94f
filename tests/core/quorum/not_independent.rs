//! A node has no vote if it is a replica, or if another node is the same server.

use lock_runtime::{LockError, LockManager, LockManagerBuilder, Vote};
use lock_tests::{
    DEADLINE, Fleet, Mode, Proxy, RedisServer, cycle, eventually_async, patient_builder, ready,
};
use std::time::Duration;

const TTL: Duration = Duration::from_mins(1);

/// This is short, because a server that has just started has no vote for this long.
const MAX_TTL: Duration = Duration::from_secs(3);

/// This is short, because a server stays assigned to its first node for a time that depends on it.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

fn manager(urls: impl IntoIterator<Item = String>) -> LockManager {
    let builder = urls
        .into_iter()
        .fold(patient_builder(), LockManagerBuilder::node);
    builder.build().expect("valid URLs")
}

/// Why the node did not vote, according to the error.
fn failure(error: &LockError, node: &str) -> String {
    let vote = error.votes().iter().find(|vote| &*vote.node == node);
    match vote.map(|vote| &vote.vote) {
        Some(Vote::Failed(reason)) => reason.to_string(),
        other => panic!("{node}: {other:?} in {error}"),
    }
}

async fn no_quorum(locks: &LockManager, ttl: Duration) -> LockError {
    let error = locks.lock("k").ttl(ttl).acquire().await;
    let error = error.expect_err("there is no quorum");
    assert!(error.is_outage(), "{error}");
    error
}

fn replicate(replica: &RedisServer, primary: &RedisServer) {
    let port = primary.port().to_string();
    replica.command::<()>(&["REPLICAOF", "127.0.0.1", &port]);
}

#[tokio::test]
async fn a_replica_has_no_vote_until_it_is_a_primary() {
    let fleet = Fleet::start(2);
    let [primary, replica] = fleet.servers() else {
        unreachable!("two servers")
    };
    replicate(replica, primary);
    // It has no vote even if it accepts writes.
    replica.set_config("replica-read-only", "no");
    let locks = manager([replica.url()]);
    let expected = format!(
        "it is a replica of {}: a node has to be a primary",
        primary.name()
    );
    assert_eq!(
        failure(&no_quorum(&locks, TTL).await, &replica.name()),
        expected
    );
    assert!(!replica.exists("k"));

    replica.command::<()>(&["REPLICAOF", "NO", "ONE"]);
    ready(&locks).await;
    cycle(&locks, "k", TTL).await;
}

/// One of three nodes is a replica of another one, so the other two must both vote.
#[tokio::test]
async fn a_replica_of_another_node_has_no_vote() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let servers = fleet.servers();
    replicate(&servers[1], &servers[0]);
    let locks = manager(fleet.urls());
    ready(&locks).await;
    cycle(&locks, "before", TTL).await;
    servers[2].kill();
    let error = eventually_async(
        DEADLINE,
        "there is no quorum without the third node",
        || async { locks.lock("k").ttl(TTL).acquire().await.err() },
    )
    .await;
    let reason = failure(&error, &servers[1].name());
    assert!(reason.contains("it is a replica of"), "{reason}");
}

/// The second node is another name of the same server, or its Unix socket.
#[tokio::test]
async fn two_nodes_with_the_same_server_have_one_vote() {
    let directory = tempfile::TempDir::with_prefix("lock-tests-").expect("a directory");
    let socket = directory.path().join("s").display().to_string();
    let options = || RedisServer::options().argument("--unixsocket", &socket);
    let twice = options().start();
    let once = RedisServer::start();
    for second in [
        format!("redis://localhost:{}", twice.port()),
        format!("redis+unix://{socket}"),
    ] {
        let locks = LockManager::builder()
            .prefix("")
            .node(twice.url())
            .node(second)
            .node(once.url())
            .node_timeout(NODE_TIMEOUT)
            .max_ttl(MAX_TTL)
            .build()
            .expect("valid URLs");
        ready(&locks).await;
        let lease = locks.lock("k").ttl(MAX_TTL).wait(DEADLINE);
        let lease = lease.acquire().await.expect("both servers vote");
        assert!(twice.exists("k") && once.exists("k"), "one has no lock");
        lease.release().await.expect("released");
        once.pause();
        let error = no_quorum(&locks, MAX_TTL).await;
        let votes = error.votes().iter().map(ToString::to_string);
        let duplicates = votes.filter(|vote| vote.contains("its vote would count twice"));
        assert_eq!(duplicates.count(), 1, "{error}");
        once.resume();
    }
}

/// Two names lead to the same server. Then one of them leads to another server, as after a failover.
#[tokio::test]
async fn a_duplicate_node_votes_after_the_other_one_has_moved() {
    let [server, third, other] = [(), (), ()].map(|()| RedisServer::start());
    let [first, second] = [Proxy::start(&server), Proxy::start(&server)];
    second.set(Mode::Refuse);
    let locks = LockManager::builder()
        .prefix("")
        .node(first.url())
        .node(second.url())
        .node(other.url())
        .node_timeout(NODE_TIMEOUT)
        .max_ttl(MAX_TTL)
        .build()
        .expect("valid URLs");
    ready(&locks).await;
    second.set(Mode::Pass);

    other.pause();
    let expected = format!(
        "it is the same server as node {}, and its vote would count twice",
        first.name()
    );
    eventually_async(DEADLINE, "the second node has no vote", || async {
        let reason = failure(&no_quorum(&locks, MAX_TTL).await, &second.name());
        if reason == expected {
            Ok(())
        } else {
            Err(reason)
        }
    })
    .await;

    first.forward_to(third.address());
    let lease = locks.lock("k").ttl(MAX_TTL).wait(DEADLINE).acquire().await;
    let lease = lease.expect("two of three nodes vote");
    assert!(server.exists("k") && third.exists("k"));
    lease.release().await.expect("released");
}
