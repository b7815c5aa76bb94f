//! Tests of `RedisNode`, and the fake server that most of them use.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::{FutureExt, poll};
use redis::RedisConnectionInfo;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::commands::{MARK, NOTHING, REGISTER_WAITER, RELEASE, RELEASE_JOB, UNMARK};
use super::*;
use crate::node::Watch;
use crate::node::risks::{Risk, Risks};
use crate::node::testing::{self, ask};
use crate::telemetry::NodeMeter;

mod replicas;
mod responses;
mod votes;

const KEY: &str = "shop:order:1";

/// A fake Redis server that implements just the commands that these tests need.
#[derive(Clone, Default)]
pub(in crate::node) struct FakeServer(Arc<Mutex<State>>);

/// A command handler that returns a raw response, or `None` to use the default response.
pub(in crate::node) type Script = dyn FnMut(&[String]) -> Option<String> + Send;

#[derive(Default)]
pub(in crate::node) struct State {
    pub(in crate::node) script: Option<Box<Script>>,
    /// The commands to reject as unknown. Those in `silent` get no response at all.
    unknown: Vec<&'static str>,
    silent: Vec<&'static str>,
    /// Makes `SET` report that the client already holds the lock.
    has_granted: bool,
    is_replica: bool,
    /// How many replicas confirm each write.
    replicas: u64,
    /// The values to return for the next releases, in order.
    pub(in crate::node) released: VecDeque<i64>,
    pub(in crate::node) received: Vec<String>,
    connection: Option<TcpStream>,
}

impl FakeServer {
    pub(in crate::node) fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.0.lock().expect("no panic"))
    }

    /// Starts listening on a free local port, and returns its address.
    pub(in crate::node) fn address(&self) -> Address {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let server = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                server.serve(stream);
            }
        });
        Address::Tcp("127.0.0.1".into(), port)
    }

    fn node(&self, login: RedisConnectionInfo) -> Arc<RedisNode> {
        node(Endpoint::Server(self.address()), login)
    }

    /// Serves one connection until either side closes it.
    fn serve(&self, stream: TcpStream) {
        let mut from = BufReader::new(stream.try_clone().expect("open"));
        self.with_state(|state| state.connection = Some(stream));
        while let Some(command) = read(&mut from) {
            let answer = self.answer(&command);
            self.write(&answer);
        }
    }

    /// Writes a raw response to the client, or does nothing if it has disconnected.
    pub(in crate::node) fn write(&self, answer: &str) {
        self.with_state(|state| {
            if let Some(stream) = &mut state.connection {
                let _ = stream.write_all(answer.as_bytes());
            }
        });
    }

    fn answer(&self, command: &[String]) -> String {
        let name = command[0].as_str();
        self.with_state(|state| {
            state.received.push(command.join(" "));
            let scripted = state.script.as_mut().and_then(|script| script(command));
            if let Some(answer) = scripted {
                return answer;
            }
            if state.silent.contains(&name) {
                return String::new();
            }
            if state.unknown.contains(&name) {
                let arguments = command[1..].join("' '");
                return format!(
                    "-ERR unknown command '{name}', with args beginning with: '{arguments}' \r\n"
                );
            }
            match name {
                "HELLO" => "%1\r\n+proto\r\n:3\r\n".to_owned(),
                "INFO" => {
                    let info = "txt:# Server\r\nredis_version:7.0.15\r\n";
                    format!("={}\r\n{info}\r\n", info.len())
                }
                "SET" if state.is_replica => {
                    "-READONLY You can't write against a read only replica.\r\n".to_owned()
                }
                "SET" if state.has_granted => bulk(&command[2]),
                "GET" | "SET" => "_\r\n".to_owned(),
                "WAIT" => format!(":{}\r\n", state.replicas),
                "EVALSHA" if command[1] != NOTHING.hash() => {
                    format!(":{}\r\n", state.released.pop_front().unwrap_or(0))
                }
                "EVAL"
                    if [MARK.source, RELEASE_JOB.source, UNMARK.source].contains(&&*command[1]) =>
                {
                    format!(":{}\r\n", state.released.pop_front().unwrap_or(0))
                }
                "PTTL" => ":-2\r\n".to_owned(),
                _ => "+OK\r\n".to_owned(),
            }
        })
    }

    /// Pushes an invalidation message for `key`.
    fn report(&self, key: &str) {
        self.write(&format!(">2\r\n{}*1\r\n{}", bulk("invalidate"), bulk(key)));
    }

    fn break_connection(&self) {
        self.with_state(|state| {
            let stream = state.connection.take().expect("connected");
            stream.shutdown(Shutdown::Both).expect("open");
        });
    }

    pub(in crate::node) async fn eventually(&self, event: &str, is: impl Fn(&mut State) -> bool) {
        let waiting = async {
            while !self.with_state(&is) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), waiting)
            .await
            .expect(event);
    }

    pub(in crate::node) fn has_received(&self, command: &str) -> bool {
        self.with_state(|state| {
            state
                .received
                .iter()
                .any(|received| received.starts_with(command))
        })
    }
}

pub(in crate::node) fn node(endpoint: Endpoint, login: RedisConnectionInfo) -> Arc<RedisNode> {
    node_with(0, endpoint, login)
}

fn node_with(replicas: usize, endpoint: Endpoint, login: RedisConnectionInfo) -> Arc<RedisNode> {
    RedisNode::new(config(replicas, endpoint, login))
}

pub(in crate::node) fn config(
    replicas: usize,
    endpoint: Endpoint,
    login: RedisConnectionInfo,
) -> ServerConfig {
    ServerConfig {
        name: "fake".into(),
        endpoint,
        login,
        credentials: credentials::Feed::default(),
        tls: None,
        node_timeout: Duration::from_secs(5),
        replicas,
        max_ttl: None,
        prefix: "shop:".into(),
        accepted: Risks::default().with(Risk::ALL),
        was_used: Arc::default(),
        replaced: None,
        servers: NodeServers::new(&ServerIds::new(Duration::ZERO), &"fake".into()),
        drivers: {
            let (drivers, driving) = Drivers::new();
            tokio::spawn(driving);
            drivers
        },
        meter: Arc::new(NodeMeter::new(&"fake".into())),
        cluster_refresh: None,
    }
}

pub(in crate::node) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

/// Reads one command. Returns `None` if the connection was closed.
fn read(from: &mut impl BufRead) -> Option<Vec<String>> {
    let mut part = |first: char| {
        let mut line = String::new();
        from.read_line(&mut line).ok()?;
        let number = line.trim().strip_prefix(first)?.parse::<usize>().ok()?;
        let mut text = vec![0; if first == '$' { number + 2 } else { 0 }];
        from.read_exact(&mut text).ok()?;
        text.truncate(number);
        Some((number, String::from_utf8(text).ok()?))
    };
    let (count, _) = part('*')?;
    (0..count).map(|_| Some(part('$')?.1)).collect()
}

async fn watch(node: &Arc<RedisNode>) -> Watched {
    watch_as(node, "1-me").await
}

async fn watch_as(node: &Arc<RedisNode>, waiter: &str) -> Watched {
    let deadline = Deadline::within(Duration::from_secs(5));
    let watched = Arc::clone(node).watch(KEY.into(), waiter.into(), deadline);
    watched.await.expect("the server answers")
}

async fn release(node: &Arc<RedisNode>, keep: Option<Duration>) -> Result<Answer, NodeError> {
    ask(&**node, &testing::release(&testing::owner(KEY), keep)).await
}

async fn take(node: &Arc<RedisNode>) -> Result<Answer, NodeError> {
    let request = testing::acquire(&testing::owner(KEY), Duration::from_secs(30));
    ask(&**node, &request).await
}

const RELEASED: Result<Answer, NodeError> = Ok(Answer::Released { others_wait: false });

async fn changes(watch: &Watch) {
    let changed = timeout(Duration::from_secs(20), watch.changed());
    changed.await.expect("a report");
}

fn reason<T>(answer: Result<T, NodeError>) -> Arc<str> {
    match answer {
        Err(NodeError::Abstains(_)) | Ok(_) => panic!("not refused"),
        Err(error) => error.into_text(),
    }
}

/// `AUTH` must precede `HELLO`. The `redis` crate would send `HELLO` first, and disconnect if it were rejected.
#[tokio::test]
async fn the_login_comes_first() {
    let server = FakeServer::default();
    let login = RedisConnectionInfo::default().set_username("locks");
    let node = server.node(login.set_password("hunter2"));
    assert_eq!(take(&node).await, Ok(Answer::granted(0)));
    let received = server.with_state(|state| state.received.clone());
    assert_eq!(received[..2], ["AUTH locks hunter2", "HELLO 3"]);
    assert_eq!(
        received
            .iter()
            .filter(|received| received.contains("HELLO"))
            .count(),
        1
    );
}

/// The peer may be any program, and may echo the password in an error.
#[tokio::test]
async fn a_server_without_scripts_does_not_show_the_password() {
    let server = FakeServer::default();
    server.with_state(|state| {
        state.script = Some(Box::new(|command| {
            let refused = "-ERR no scripts, hunter2\r\n";
            (command[0] == "EVALSHA").then(|| refused.to_owned())
        }));
    });
    let login = RedisConnectionInfo::default().set_password("hunter2");
    let reason = reason(take(&server.node(login)).await);
    assert!(reason.starts_with("it cannot run scripts"), "{reason}");
    assert!(!reason.contains("hunter2"), "{reason}");
}

#[tokio::test]
async fn a_server_without_reports_can_still_be_used() {
    for unknown in ["HELLO", "CLIENT"] {
        let server = FakeServer::default();
        server.with_state(|state| state.unknown = vec![unknown]);
        server.with_state(|state| state.released = [0, 1].into());
        let node = server.node(RedisConnectionInfo::default());
        assert!(watch(&node).await.watch.is_none(), "{unknown}");
        assert_eq!(take(&node).await, Ok(Answer::granted(0)));
        assert_eq!(release(&node, None).await, Ok(Answer::NotOurs));
        assert_eq!(release(&node, None).await, RELEASED);
        assert!(!server.has_received("CLIENT CACHING"));
    }
}

/// An unsuccessful `SET … NX GET` is not tracked, so a waiter has to send a separate `GET`.
#[tokio::test]
async fn a_change_is_reported_to_the_callers_that_wait_for_the_key() {
    let server = FakeServer::default();
    let node = server.node(RedisConnectionInfo::default());
    let watched = watch(&node).await;
    let received = server.with_state(|state| state.received.clone());
    let asked = [
        &format!(
            "EVAL {} 1 {{shop:order:1}}:lock-waits 1-me 1000 8 2",
            REGISTER_WAITER.source
        ),
        "CLIENT CACHING YES",
        "GET shop:order:1",
        "PTTL shop:order:1",
    ];
    assert_eq!(received[received.len() - 4..], asked);
    assert_eq!(watched.holder, None);
    let watch = watched.watch.expect("it reports changes");
    server.report("shop:order:2");
    assert_eq!(take(&node).await, Ok(Answer::granted(0)));
    assert_eq!(watch.changed().now_or_never(), None, "it is another key");
    server.report(KEY);
    changes(&watch).await;

    server.break_connection();
    changes(&watch).await;
}

#[tokio::test]
async fn a_release_returns_if_other_processes_wait() {
    let server = FakeServer::default();
    let node = server.node(RedisConnectionInfo::default());
    server.with_state(|state| state.released = [i64::MIN, 3, 0, 1, 2, 1].into());
    for nonsense in ["too small", "too large"] {
        assert!(release(&node, None).await.is_err(), "{nonsense}");
    }
    assert_eq!(release(&node, None).await, Ok(Answer::NotOurs));
    assert_eq!(release(&node, None).await, RELEASED);
    let others_wait = true;
    assert_eq!(
        release(&node, None).await,
        Ok(Answer::Released { others_wait })
    );
    assert!(server.has_received(&format!("EVALSHA {} 2 {KEY}", RELEASE.hash())));
    let last = server.with_state(|state| state.received.pop());
    let last = last.expect("a release");
    assert!(
        last.contains(" 2 shop:order:1 {shop:order:1}:lock-waits "),
        "{last}"
    );
}

#[cfg(feature = "_server-tests")]
#[tokio::test]
async fn the_process_that_has_waited_longest_is_next() {
    const WAITERS: &str = "{shop:order:1}:lock-waits";
    const FULL: &str = "10-1 v1 20-2 30-3 40-4 50-5 60-6 70-7 80-8";
    let server = lock_tests::RedisServer::options()
        .everything_permitted()
        .start();
    let endpoint = Endpoint::Server(Address::Tcp("127.0.0.1".into(), server.port()));
    let node = node(endpoint, RedisConnectionInfo::default());
    for (before, waiter, ahead, lag, after) in [
        // Without a known format tag, only the oldest id is read.
        ("50-1", "60-2", 1, 0, "50-1 v1 60-2"),
        ("50-1", "40-2", 0, 0, "40-2 v1 50-1"),
        ("50-1 v1 60-2", "50-1", 0, 0, "50-1 v1 60-2"),
        ("50-1 v1 60-2", "70-1", 1, 0, "60-2 v1 70-1"),
        ("50-1 v2 10-3", "60-2", 1, 0, "50-1 v1 60-2"),
        ("nonsense", "60-2", 0, 0, "60-2 v1 "),
        (FULL, "90-9", 8, 70, FULL),
        (
            FULL,
            "35-9",
            3,
            15,
            "10-1 v1 20-2 30-3 35-9 40-4 50-5 60-6 70-7",
        ),
    ] {
        // Retry, because the list can expire before it is read.
        let (position, list) =
            lock_tests::eventually_async(lock_tests::DEADLINE, "a list", || async {
                server.command::<()>(&["SET", WAITERS, before]);
                Some((watch_as(&node, waiter).await.position, server.get(WAITERS)?))
            })
            .await;
        assert_eq!(
            (position.ahead, position.lag.as_millis(), &*list),
            (ahead, lag, after)
        );
    }
}

#[tokio::test]
async fn a_script_is_sent_with_its_text_only_once() {
    let server = FakeServer::default();
    let node = server.node(RedisConnectionInfo::default());
    assert_eq!(take(&node).await, Ok(Answer::granted(0)));
    server.with_state(|state| {
        state.received.clear();
        state.script = Some(Box::new(|_| Some("-NOSCRIPT again\r\n".to_owned())));
    });
    assert!(reason(release(&node, None).await).starts_with("NOSCRIPT"));
    let received = server.with_state(|state| state.received.clone());
    let names = received
        .iter()
        .filter_map(|command| command.split(' ').next());
    let names: Vec<_> = names.filter(|name| name.starts_with("EVAL")).collect();
    assert_eq!(names, ["EVALSHA", "EVAL"]);
}

/// The lock is released while the node is still connecting, so the pending acquire must never reach the server.
#[tokio::test]
async fn a_request_that_waits_for_the_connection_is_not_sent_after_its_release() {
    let server = FakeServer::default();
    let (greet, greeted) = std::sync::mpsc::channel::<()>();
    server.with_state(|state| {
        state.script = Some(Box::new(move |command| {
            if command[0] == "HELLO" {
                // Stall the handshake until the test drops the sender.
                let _ = greeted.recv();
            }
            None
        }));
    });
    let node = server.node(RedisConnectionInfo::default());
    let owner = testing::owner(KEY);
    let request = testing::acquire(&owner, Duration::from_secs(30));
    let mut taking = pin!(ask(&*node, &request));
    for _ in 0..20 {
        assert!(poll!(&mut taking).is_pending());
        yield_now().await;
    }
    owner.sent_to.seal();
    drop(greet);
    let refused = Err(NodeError::not_asked("decided without it"));
    assert_eq!(taking.await, refused);
    assert!(!server.has_received("SET"));
}

/// Some servers run scripts with gopher-lua, which lacks what the Lua 5.1 manual leaves out, such as `%f`.
#[test]
fn the_scripts_use_only_the_patterns_of_the_lua_manual() {
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/src/node/redis/scripts");
    let folders = [scripts.to_owned(), format!("{scripts}/shared")];
    let files = folders
        .iter()
        .flat_map(|folder| std::fs::read_dir(folder).expect("the folder exists"));
    let mut patterns = 0;
    for file in files.flatten().filter(|file| file.path().is_file()) {
        let source = std::fs::read_to_string(file.path()).expect("the script is readable");
        let classes = source.split('%').skip(1);
        let classes = classes.filter_map(|rest| rest.chars().next());
        for class in classes.filter(char::is_ascii_alphabetic) {
            patterns += 1;
            let is_documented = "abcdlpsuwxz".contains(class.to_ascii_lowercase());
            assert!(is_documented, "{}: %{class}", file.path().display());
        }
    }
    assert!(patterns > 0);
}

#[tokio::test]
async fn the_id_of_a_store_is_the_same_in_all_versions() {
    let endpoint = Endpoint::Cluster(Vec::new());
    let config = config(0, endpoint, RedisConnectionInfo::default());
    assert_eq!(config.store_id(Some("0123abcd")), 3_063_178_766);
}
