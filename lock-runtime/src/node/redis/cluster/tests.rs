//! Tests of Cluster routing against two fake servers.

use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::poll;
use redis::{RedisConnectionInfo, Value};
use tokio::time::Instant;

use super::topology::Topology;
use super::*;
use crate::node::Answer as LockAnswer;
use crate::node::redis::RedisNode;
use crate::node::redis::commands::NOTHING;
use crate::node::redis::tests::{FakeServer, bulk, config, node};
use crate::node::testing::{self, ask};

const KEY: &str = "order:1";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Pair {
    servers: [FakeServer; 2],
    /// Each server's `host:port`, as used in redirects.
    names: [String; 2],
    node: Arc<RedisNode>,
}

impl Pair {
    /// Starts two servers, which both report that the first one owns all slots.
    fn new() -> Self {
        Self::with_login(RedisConnectionInfo::default())
    }

    fn with_login(login: RedisConnectionInfo) -> Self {
        let servers = [FakeServer::default(), FakeServer::default()];
        let addresses = servers.each_ref().map(FakeServer::address);
        let Address::Tcp(host, port) = &addresses[0] else {
            unreachable!("it listens on a port");
        };
        let first = format!("*2\r\n{}:{port}\r\n", bulk(host));
        let slots = format!("*1\r\n*3\r\n:0\r\n:16383\r\n{first}");
        let names = addresses.each_ref().map(ToString::to_string);
        let endpoint = Endpoint::Cluster(addresses.to_vec());
        let pair = Self {
            servers,
            names,
            node: node(endpoint, login),
        };
        for index in 0..2 {
            let slots = slots.clone();
            pair.script(index, move |command| {
                (command.join(" ") == "CLUSTER SLOTS").then(|| slots.clone())
            });
        }
        pair
    }

    /// Adds a command handler to one server. Handlers that were added earlier take precedence.
    fn script(
        &self,
        index: usize,
        mut script: impl FnMut(&[String]) -> Option<String> + Send + 'static,
    ) {
        self.servers[index].with_state(|state| {
            let mut before = state.script.take();
            state.script = Some(Box::new(move |command| {
                let answer = before.as_mut().and_then(|before| before(command));
                answer.or_else(|| script(command))
            }));
        });
    }

    /// Makes one server return a fixed response to lock requests.
    fn answers(&self, index: usize, answer: &str) {
        let answer = answer.to_owned();
        self.script(index, move |command| {
            is_request(command).then(|| answer.clone())
        });
    }

    /// Makes the first server withhold its responses from the next lock request on. The returned function sends the
    /// response to that request, followed by the other withheld ones.
    fn hold(&self) -> impl FnOnce(&str) {
        let behind: Arc<Mutex<Option<String>>> = Arc::default();
        let held = Arc::clone(&behind);
        let server = self.servers[0].clone();
        server.with_state(|state| {
            let mut before = state.script.take();
            state.script = Some(Box::new(move |command| {
                let answer = before.as_mut().and_then(|before| before(command));
                match &mut *lock(&held) {
                    Some(behind) => behind.push_str(&answer.unwrap_or("+OK\r\n".to_owned())),
                    nothing if is_request(command) => *nothing = Some(String::new()),
                    _ => return answer,
                }
                Some(String::new())
            }));
        });
        move |answer| {
            let behind = lock(&behind).take().expect("a request");
            server.write(&format!("{answer}{behind}"));
        }
    }

    /// Returns the command names of the lock requests that one server has received, including `ASKING`.
    fn received(&self, index: usize) -> Vec<String> {
        let received = self.servers[index].with_state(|state| state.received.clone());
        let words = received
            .iter()
            .map(|received| received.split(' ').collect::<Vec<_>>());
        let requests = words.filter(|words| {
            let words: Vec<_> = words.iter().map(|&word| word.to_owned()).collect();
            words[0] == "ASKING" || is_request(&words)
        });
        requests.map(|words| words[0].to_owned()).collect()
    }
}

fn is_request(command: &[String]) -> bool {
    command[0] == "SET" || (command[0] == "EVALSHA" && command[1] != NOTHING.hash())
}

const TTL: Duration = Duration::from_secs(30);

async fn acquire(pair: &Pair) -> Result<LockAnswer, NodeError> {
    ask(&*pair.node, &testing::acquire(&testing::owner(KEY), TTL)).await
}

async fn release(pair: &Pair) -> Result<LockAnswer, NodeError> {
    ask(&*pair.node, &testing::release(&testing::owner(KEY), None)).await
}

fn moved(pair: &Pair, to: usize) -> String {
    format!("-MOVED 1 {}\r\n", pair.names[to])
}

/// Redirects are followed even though both servers keep reporting the old owner in `CLUSTER SLOTS`.
#[tokio::test]
async fn a_release_follows_the_same_redirects_as_the_request_before() {
    let pair = Pair::new();
    pair.answers(0, &moved(&pair, 1));
    pair.servers[1].with_state(|state| state.released = [1, 1].into());
    for _ in 0..2 {
        assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)));
        assert_eq!(
            release(&pair).await,
            Ok(LockAnswer::Released { others_wait: false })
        );
    }
    assert_eq!(pair.received(1), ["SET", "EVALSHA", "SET", "EVALSHA"]);
    assert!(pair.received(0).len() <= 4, "{:?}", pair.received(0));
}

#[tokio::test]
async fn a_redirect_is_followed_even_if_it_contains_the_password() {
    for kind in ["MOVED", "ASK"] {
        let pair = Pair::with_login(RedisConnectionInfo::default().set_password("127"));
        pair.answers(0, &format!("-{kind} 1 {}\r\n", pair.names[1]));
        assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)), "{kind}");
    }
}

/// The release may already have reached the redirect's target, so nothing would free a lock acquired there.
#[tokio::test]
async fn a_request_is_not_redirected_after_its_release() {
    let pair = Pair::new();
    let answer = pair.hold();
    let owner = testing::owner(KEY);
    let request = testing::acquire(&owner, TTL);
    let mut taking = std::pin::pin!(ask(&*pair.node, &request));
    while pair.received(0).is_empty() {
        assert!(poll!(&mut taking).is_pending());
        tokio::task::yield_now().await;
    }
    owner.sent_to.seal();
    answer(&moved(&pair, 1));
    assert_eq!(
        taking.await,
        Err(NodeError::not_asked("decided without it"))
    );
    assert_eq!(pair.received(0), ["SET"]);
    assert_eq!(pair.received(1), [] as [String; 0]);
}

#[tokio::test]
async fn a_renewal_is_not_redirected_after_the_end_of_its_lease() {
    let pair = Pair::new();
    assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)));
    let answer = pair.hold();
    let until = Instant::now() + Duration::from_secs(2);
    let request = testing::renew(&testing::owner(KEY), TTL, until);
    let mut renewing = std::pin::pin!(ask(&*pair.node, &request));
    while pair.received(0).len() < 2 {
        assert!(
            Instant::now() < until,
            "the machine is too slow for this test"
        );
        assert!(poll!(&mut renewing).is_pending());
        tokio::task::yield_now().await;
    }
    tokio::time::sleep_until(until).await;
    answer(&moved(&pair, 1));
    assert_eq!(
        renewing.await,
        Err(NodeError::not_asked("the lease has ended"))
    );
    assert_eq!(pair.received(1), [] as [String; 0]);
}

#[tokio::test]
async fn a_request_for_a_moving_slot_begins_with_asking() {
    let pair = Pair::new();
    pair.answers(0, &format!("-ASK 1 {}\r\n", pair.names[1]));
    assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)));
    assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)));
    assert_eq!(pair.received(0), ["SET", "SET"]);
    assert_eq!(pair.received(1), ["ASKING", "SET", "ASKING", "SET"]);
}

#[tokio::test]
async fn a_request_fails_if_the_servers_redirect_in_a_circle() {
    let pair = Pair::new();
    pair.answers(0, &moved(&pair, 1));
    pair.answers(1, &moved(&pair, 0));
    let Err(NodeError::Server(error)) = acquire(&pair).await else {
        panic!("no server has the slot");
    };
    assert!(error.text.starts_with("MOVED 1 "), "{error:?}");
    assert_eq!(pair.received(0).len() + pair.received(1).len(), 6);
}

/// `TRYAGAIN` means that no server has all the request's keys. If it persists, the request fails with that error
/// shortly before its deadline.
#[tokio::test]
async fn a_request_for_keys_that_are_moving_is_repeated_until_its_deadline() {
    let pair = Pair::new();
    let mut remaining = 3;
    pair.script(0, move |command| {
        let is_early = is_request(command) && remaining > 0;
        remaining -= u32::from(is_early);
        is_early.then(|| "-TRYAGAIN Multiple keys\r\n".to_owned())
    });
    assert_eq!(acquire(&pair).await, Ok(LockAnswer::granted(0)));
    assert_eq!(pair.received(0).len(), 4);

    pair.answers(0, "-TRYAGAIN Multiple keys\r\n");
    let asked = Instant::now();
    let Err(NodeError::Server(error)) = acquire(&pair).await else {
        panic!("no server has the keys");
    };
    assert_eq!(&*error.text, "TRYAGAIN Multiple keys");
    assert!(asked.elapsed() < Duration::from_secs(6));
}

#[tokio::test]
async fn a_release_in_a_moving_slot_is_repeated_without_declaring_its_mark() {
    let pair = Pair::new();
    pair.script(0, |command| {
        (is_request(command) && command[2] == "2").then(|| "-TRYAGAIN Multiple keys\r\n".to_owned())
    });
    pair.servers[0].with_state(|state| state.released = [1].into());
    assert_eq!(
        release(&pair).await,
        Ok(LockAnswer::Released { others_wait: false })
    );
    assert_eq!(pair.received(0), ["EVALSHA", "EVALSHA"]);
}

/// Builds a view of a Cluster with `count` servers, each with one slot, on consecutive ports starting at `first`.
fn cluster_view(first: u16, count: u16) -> ClusterView {
    let text = |text: &str| Value::BulkString(text.as_bytes().to_vec());
    let range = |index: u16| {
        let server = vec![text("10.0.0.1"), Value::Int((first + index).into())];
        let slot = Value::Int(index.into());
        Value::Array(vec![slot.clone(), slot, Value::Array(server)])
    };
    let slots = Value::Array((0..count).map(range).collect());
    let asked = Address::Tcp("10.0.0.1".to_owned(), 1);
    let topology = Topology::read(&slots, Some(&asked)).expect("a topology");
    ClusterView {
        topology,
        epoch: 0,
        is_down: false,
    }
}

/// A Cluster can be replaced by another one, so old servers must not accumulate.
#[tokio::test]
async fn servers_without_slots_are_forgotten_unless_a_redirect_names_them() {
    let endpoint = Endpoint::Cluster(Vec::new());
    let config = config(0, endpoint, RedisConnectionInfo::default());
    let cluster = Cluster::new(config, Vec::new());
    let known = || cluster.known.borrow().servers.len();
    for first in [1_000, 2_000, 3_000] {
        assert!(
            !cluster.update(cluster_view(first, 800)),
            "no server answers"
        );
        assert_eq!(known(), 800);
    }
    let address = |port| Address::Tcp("10.0.0.2".to_owned(), port);
    cluster.retain_server(&address(1)).expect("there is room");
    cluster.update(cluster_view(3_000, 800));
    assert_eq!(known(), 801);
    cluster.update(cluster_view(3_000, 800));
    assert_eq!(known(), 800);

    for port in 0..1_200 {
        cluster
            .retain_server(&address(port))
            .expect("there is room");
    }
    assert!(cluster.retain_server(&address(1_200)).is_none(), "too many");
}
