//! A last-run record that is sent again over a new connection still needs the confirmation of a Redis replica.

use super::TTL;
use lock_runtime::{LockManager, NodeSpec};
use lock_tests::{DEADLINE, Mode, Proxy, RedisServer, eventually, ready};
use std::time::Duration;

/// A primary whose client and whose replica each connect through a proxy.
struct Group {
    primary: RedisServer,
    replica: RedisServer,
    to_client: Proxy,
    to_replica: Proxy,
    locks: LockManager,
}

impl Group {
    async fn start() -> Self {
        let (primary, mut replicas) = super::replicas::start(1).await;
        let replica = replicas.remove(0);
        let (to_client, to_replica) = (Proxy::start(&primary), Proxy::start(&primary));
        replica.command::<()>(&["REPLICAOF", "127.0.0.1", &to_replica.port().to_string()]);
        eventually(DEADLINE, "the replica follows through the proxy", || {
            let info: String = replica.command(&["INFO", "replication"]);
            info.contains("master_link_status:up")
        })
        .await;

        let node = NodeSpec::from(to_client.url()).replicas(1);
        let builder = LockManager::builder()
            .prefix("")
            .node_timeout(Duration::from_secs(3));
        let locks = builder.node(node).build().unwrap();
        ready(&locks).await;
        Self {
            primary,
            replica,
            to_client,
            to_replica,
            locks,
        }
    }

    /// Stalls the replica, and lets the write of `key` reach the primary without a response.
    fn lose_response(&self, key: &str) {
        self.to_replica.set(Mode::Blackhole);
        let word = key.to_owned();
        self.to_client.set(Mode::CutAfter { word, times: 1 });
        self.primary.reset_command_stats();
    }

    async fn assert_survives_failover(&self, key: &str) {
        // The first `WAIT` belongs to the handshake of the new connection.
        eventually(DEADLINE, "the client waits for the resent write", || {
            self.primary.command_stats().get("wait") >= Some(&2)
        })
        .await;
        assert!(self.primary.exists(key) && !self.replica.exists(key));

        self.replica.command::<()>(&["REPLICAOF", "NO", "ONE"]);
        self.to_client.forward_to(self.replica.address());
        self.primary.kill();
        eventually(DEADLINE, "the new primary has the key", || {
            self.replica.exists(key)
        })
        .await;
    }
}

#[tokio::test]
async fn a_resent_record_of_a_job_survives_a_failover() {
    let (group, key) = (&Group::start().await, "{k}:lock-record");
    let job = group.locks.lock("k").ttl(TTL).wait(DEADLINE).tick(1);
    let run = job.run(|_| async { group.lose_response(key) });
    run.await.unwrap();
    group.assert_survives_failover(key).await;
}
