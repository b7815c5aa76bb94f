//! Makes sure that no server votes for two nodes of a manager.
//!
//! Two names can lead to one server. Its vote would count twice, and two clients could both have a majority. A server
//! has a unique `run_id`, so each connection registers it here before it is used. A second node with the same server is
//! refused. It tries again, because its name may lead to another server later.
//!
//! A node can have several servers, because a Cluster has.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::node::connect_error::{ConnectError, DownCause};
use crate::util::mutex::Locked;

/// The servers of all nodes, by `run_id`.
#[derive(Debug)]
pub(crate) struct ServerIds {
    servers: Mutex<HashMap<Arc<str>, Entry>>,
    vote_time: Duration,
}

#[derive(Debug)]
struct Entry {
    node: Arc<str>,
    connections: usize,
    /// When the last connection ended, if there is none.
    left: Instant,
}

impl ServerIds {
    /// `vote_time`: how long an earlier vote may still be counted. Another node gets a server only after this time.
    pub(crate) fn new(vote_time: Duration) -> Arc<Self> {
        Arc::new(Self {
            servers: Mutex::default(),
            vote_time,
        })
    }

    fn servers(&self) -> MutexGuard<'_, HashMap<Arc<str>, Entry>> {
        self.servers.locked()
    }
}

/// The servers of one node. Clones belong to the same node.
#[derive(Clone, Debug)]
pub(crate) struct NodeServers {
    ids: Arc<ServerIds>,
    node: Arc<str>,
}

impl NodeServers {
    /// The node is identified by this `Arc`, because two nodes can have the same name.
    pub(crate) fn new(ids: &Arc<ServerIds>, node: &Arc<str>) -> Self {
        Self {
            ids: Arc::clone(ids),
            node: Arc::clone(node),
        }
    }

    /// Registers a connection to a server.
    ///
    /// # Errors
    ///
    /// Another node has the server.
    pub(super) fn register(&self, run_id: &str) -> Result<Registration, ConnectError> {
        let now = Instant::now();
        let vote_time = self.ids.vote_time;
        let mut servers = self.ids.servers();
        servers.retain(|_, entry| {
            entry.connections > 0 || now.saturating_duration_since(entry.left) < vote_time
        });
        let run_id: Arc<str> = run_id.into();
        let entry = servers.entry(Arc::clone(&run_id)).or_insert_with(|| Entry {
            node: Arc::clone(&self.node),
            connections: 0,
            left: now,
        });
        if !Arc::ptr_eq(&entry.node, &self.node) {
            let reason = format!(
                "it is the same server as node {}, and its vote would count twice",
                entry.node
            );
            return Err(DownCause::SameServer.because(reason));
        }
        entry.connections += 1;
        Ok(Registration {
            ids: Arc::clone(&self.ids),
            run_id,
        })
    }
}

/// A connection to a server. While it exists, no other node gets the server.
#[derive(Debug)]
pub(super) struct Registration {
    ids: Arc<ServerIds>,
    run_id: Arc<str>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let Some(entry) = self.ids.servers().get_mut(&self.run_id) {
            entry.connections -= 1;
            entry.left = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTE_TIME: Duration = Duration::from_millis(500);

    fn two_nodes() -> (Arc<ServerIds>, [NodeServers; 2]) {
        let ids = ServerIds::new(VOTE_TIME);
        let nodes = [(), ()].map(|()| NodeServers::new(&ids, &"a:1".into()));
        (ids, nodes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_belongs_to_one_node_while_its_votes_may_count() {
        let (ids, [first, second]) = two_nodes();
        let one = first.register("x").expect("it is free");
        let another = first.clone().register("x").expect("it is the same node");
        let refused = second.register("x").expect_err("the first node has it");
        assert_eq!(
            refused.to_string(),
            "it is the same server as node a:1, and its vote would count twice"
        );
        let other = second.register("y").expect("it is free");

        drop(one);
        tokio::time::advance(VOTE_TIME).await;
        second.register("x").expect_err("one connection remains");
        drop(another);
        tokio::time::advance(Duration::from_millis(499)).await;
        second.register("x").expect_err("its votes may still count");
        drop(first.register("x").expect("it is the same node"));
        tokio::time::advance(VOTE_TIME).await;
        let moved = second.register("x").expect("it is free again");
        first.register("x").expect_err("the second node has it");
        drop((moved, other));
        tokio::time::advance(VOTE_TIME).await;
        drop(first.register("z").expect("it is free"));
        assert_eq!(ids.servers().len(), 1, "old entries are removed");
    }

    #[test]
    fn one_of_two_nodes_gets_a_server_if_both_connect_at_once() {
        for _ in 0..100 {
            let (_ids, nodes) = two_nodes();
            let threads = nodes.map(|node| std::thread::spawn(move || node.register("x")));
            let registered = threads.map(|thread| thread.join().expect("no panic"));
            assert_eq!(registered.iter().filter(|result| result.is_ok()).count(), 1);
        }
    }
}
