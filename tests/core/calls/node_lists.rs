//! A list of nodes either works, or returns an error that explains the problem.

use lock_runtime::{ConfigError, LockManager, LockManagerBuilder, memory};
use lock_tests::{DEADLINE, Fleet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tracing_subscriber::fmt::MakeWriter;

const TTL: Duration = Duration::from_mins(1);

#[test]
fn errors_name_the_wrong_node_of_a_list() {
    let build = |list: &str| {
        LockManager::builder()
            .prefix("")
            .nodes(list)
            .build()
            .map(drop)
    };
    for empty in ["", " ", ",", " , ,, "] {
        assert_eq!(build(empty), Err(ConfigError::NoNodes), "{empty:?}");
    }
    build("redis://127.0.0.1:1 , redis://127.0.0.1:2,\nredis://127.0.0.1:3,").expect("a list");
    for (list, expected) in [
        (
            "redis://a:1,redis://b:1,redis://A:1",
            "node 3 (`a:1`) is listed twice, and its vote would count twice; remove one",
        ),
        (
            "redis://a:1,redis://:hunter2/@b:1",
            "node 2 (`redis://…`): there is an @ after a /, ? or #; in a password, write them as %2F, %3F and %23, and in an option, write @ as %40",
        ),
        (
            "redis://a:1,redis://:x,hunter2@b:1",
            "node 2 (`redis://…`): malformed URL: write redis://[[user]:password@]host[:port][/database], and in a \
             password %2F %3F %23 %25 %2C for / ? # % ,",
        ),
        (
            "redis://a:1;redis://b:1",
            "node 1 (`redis://…`): separate nodes, and the hosts of one node, with commas",
        ),
        (
            "redis://:hunter2@a:1 redis://:hunter2@b:1",
            "node 1 (`redis://…`): separate nodes, and the hosts of one node, with commas",
        ),
        (
            "redis+sentinel://:hunter2@a:1;b:1/group",
            "node 1 (`redis+sentinel://…`): separate nodes, and the hosts of one node, with commas",
        ),
        (
            "redis://a:1,rediss://:hunter2@b:1?cert=/file",
            "node 2 (`rediss://…`): cert and key belong together; add the missing one",
        ),
        (
            "redis://a:1,hunter2@b:1",
            "node 2 (`…`): not a node URL, such as redis://host:6379, redis+unix:///path, \
             redis+sentinel://host:26379,host:26379/group or redis+cluster://host:6379,host:6379; \
         for a service without Redis, write `none`",
        ),
        (
            "redis://a:1,redis://hunter2@b:1",
            "node 2 (`redis://…`): it has a user but no password; for the default user, write :password@host",
        ),
    ] {
        let error = build(list).expect_err(list);
        assert_eq!(error.to_string(), expected);
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Returns what `work` logs.
    fn capture(work: impl FnOnce()) -> String {
        let log = Self::default();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(log.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, work);
        let bytes = log.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        log.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Log {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

fn embedded(nodes: usize) -> LockManagerBuilder {
    (0..nodes).fold(LockManager::builder(), |builder, _| builder.node(memory()))
}

#[test]
fn an_even_number_of_nodes_causes_one_warning_with_better_numbers() {
    for nodes in 1..=7 {
        let log = Log::capture(|| {
            let locks = embedded(nodes).build().expect("a valid configuration");
            drop(locks.clone());
        });
        let mut lines: Vec<_> = log.lines().collect();
        lines.retain(|line| !line.contains("lock manager started"));
        if nodes % 2 == 1 {
            assert_eq!(lines, [""; 0], "{nodes} nodes");
            continue;
        }
        let [line] = lines[..] else {
            panic!("{nodes} nodes: {log}")
        };
        let may_fail = nodes / 2 - 1;
        for word in [
            "WARN",
            "an even number of lock nodes is no safer than one node less",
            "use 3 (one may fail) or 5 (two may fail)",
            &format!("nodes={nodes} may_fail={may_fail}"),
        ] {
            assert!(line.contains(word), "{word}: {line}");
        }
    }
}

/// Both managers must have the same nodes.
async fn assert_exclusive(first: &LockManager, second: &LockManager) {
    let request = |locks: &LockManager| locks.lock("k").ttl(TTL).fenced(true);
    let mut before = 0;
    for (holder, other) in [(first, second), (second, first)] {
        let lease = request(holder)
            .wait(DEADLINE)
            .acquire()
            .await
            .expect("free");
        assert!(lease.fence().expect("it is fenced") > before);
        before = lease.fence().expect("it is fenced");
        let busy = request(other).acquire().await.expect_err("held");
        assert!(busy.is_busy(), "{busy}");
        lease.extend().await.expect("renewed");
        lease.release().await.expect("released");
    }
}

#[tokio::test]
async fn locks_are_exclusive_with_any_number_of_nodes() {
    for nodes in [1, 2, 3, 4, 5, 15, 50, 63] {
        let nodes: Vec<_> = (0..nodes).map(|_| memory()).collect();
        let manager = || {
            let nodes = nodes.iter().cloned();
            let builder = nodes.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
            builder.build().expect("a valid configuration")
        };
        assert_exclusive(&manager(), &manager()).await;
    }
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn of_fifty_servers_twenty_four_can_fail() {
        let fleet = Fleet::start(50);
        fleet.bootstrap().await;
        assert_exclusive(&fleet.manager(), &fleet.manager()).await;
        fleet.assert_no_keys("k").await;
        for server in &fleet.servers()[..24] {
            server.kill();
        }
        assert_exclusive(&fleet.manager(), &fleet.manager()).await;
        fleet.servers()[24].kill();
        let error = fleet.manager().lock("k").ttl(TTL).acquire().await;
        assert!(error.expect_err("25 of 50 are no majority").is_outage());
    }
}
