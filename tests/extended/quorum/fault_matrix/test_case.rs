//! One fault in one phase, first with a minority and then with a majority of the nodes broken.
//!
//! Each test uses one and three nodes. If `LOCK_EFFORT` is more than 1, it uses five nodes too.

use crate::quorum::fault_matrix::break_node::{BrokenNode, Node, OTHER_CLIENT};
use crate::quorum::fault_matrix::credentials::{
    PASSWORD, PASSWORD_IN_URL, USER, assert_no_password,
};
use crate::quorum::fault_matrix::fault::{
    Fault, FaultKind, MAX_TTL, NODE_TIMEOUT, Outcome, Phase, RELEASE_RETRY, Recovery, TOLERANCE,
    TTL,
};
use crate::quorum::fault_matrix::phases::{self, PhaseResult};
use futures_util::future::join_all;
use lock_runtime::{LockManager, LockManagerBuilder, LockRequest, NodeSpec, NodeVote, Tls, Vote};
use lock_tests::version::is_before_7;
use lock_tests::{
    Certificate, DEADLINE, Fleet, RedisServer, effort, eventually, eventually_async, logs,
};
use std::fmt;

/// Matches the keys of all locks in these tests.
const KEYS: &str = "matrix:*";

/// Tests the fault on fleets of different sizes.
pub(crate) async fn run(name: &'static str, fault: &'static Fault, phase: Phase) {
    logs::capture();
    // All servers start before the first one breaks, because some faults would disturb a start.
    let sizes: &[usize] = if effort() > 1 { &[1, 3, 5] } else { &[1, 3] };
    let starting = sizes
        .iter()
        .map(|&nodes| tokio::spawn(start_fleet(fault, nodes)));
    let tests: Vec<_> = join_all(starting)
        .await
        .into_iter()
        .map(|fleet| {
            let fleet = fleet.expect("the servers did not start");
            tokio::spawn(run_on(fleet, name, fault, phase))
        })
        .collect();
    let mut failures = Vec::new();
    for test in tests {
        failures.extend(test.await.err());
    }
    if let Some(failure) = failures.pop() {
        let (others, log) = (failures.len(), logs::captured());
        eprintln!("{others} more fleets failed. The log of all fleets:\n{log}");
        std::panic::resume_unwind(failure.into_panic());
    }
    assert_no_password(&logs::captured());
}

async fn start_fleet(fault: &Fault, nodes: usize) -> Fleet {
    let mut options = RedisServer::options().user(USER, PASSWORD);
    match fault.kind {
        // Redis 6.2 always allows DEBUG.
        FaultKind::LoadData if !is_before_7() => {
            options = options.argument("--enable-debug-command", "local");
        }
        FaultKind::TlsPort => options = options.tls(&Certificate::self_signed_server()),
        _ => {}
    }
    let fleet = Fleet::of(std::iter::repeat_n(options, nodes)).behind_proxies();
    fleet.bootstrap().await;
    if fault.kind.hides_vote_marker() {
        eventually(DEADLINE, "the servers are old enough to vote", || {
            fleet.servers().iter().all(|server| {
                let info: redis::InfoDict = server.command(&["INFO", "server"]);
                let uptime = info.get::<u64>("uptime_in_seconds");
                uptime.is_some_and(|seconds| seconds > MAX_TTL.as_secs())
            })
        })
        .await;
    }
    fleet
}

async fn run_on(fleet: Fleet, name: &'static str, fault: &'static Fault, phase: Phase) {
    let minority = (fleet.servers().len() - 1) / 2;
    for faulty in [minority, minority + 1] {
        if faulty > 0 {
            let case = TestCase {
                name,
                fault,
                fleet: &fleet,
                phase,
                faulty,
            };
            case.run().await;
        }
    }
}

/// Deletes the lock of the other client.
pub(crate) fn release_other_client(server: &RedisServer, key: &str) {
    let kind: String = server.command(&["TYPE", key]);
    if kind == "string" && server.get(key).as_deref() == Some(OTHER_CLIENT) {
        let _: u64 = server.command(&["DEL", key]);
    }
}

pub(crate) struct TestCase<'a> {
    name: &'static str,
    fault: &'static Fault,
    pub(crate) fleet: &'a Fleet,
    phase: Phase,
    /// The number of nodes to break. These are the first nodes of the fleet.
    faulty: usize,
}

impl fmt::Display for TestCase<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, phase) = (self.name, self.phase.name());
        let (faulty, nodes) = (self.faulty, self.nodes());
        write!(f, "{name} while {phase}, {faulty} of {nodes} nodes")
    }
}

impl<'a> TestCase<'a> {
    fn nodes(&self) -> usize {
        self.fleet.servers().len()
    }

    pub(crate) fn is_minority(&self) -> bool {
        2 * self.faulty < self.nodes()
    }

    /// The key of the tested lock.
    pub(crate) fn key(&self) -> String {
        format!("matrix:{}:{}", self.phase.name(), self.faulty)
    }

    pub(crate) fn faulty_servers(&self) -> &'a [RedisServer] {
        &self.fleet.servers()[..self.faulty]
    }

    pub(crate) fn healthy_servers(&self) -> &'a [RedisServer] {
        &self.fleet.servers()[self.faulty..]
    }

    pub(crate) fn expected(&self) -> Outcome {
        let fault = self.fault;
        let outcomes = match fault.redis_6 {
            _ if self.is_minority() => return Outcome::Works,
            Some(outcomes) if is_before_7() => outcomes,
            _ if self.nodes() == 1 => fault.single_node,
            _ => fault.majority,
        };
        outcomes.of(self.phase)
    }

    pub(crate) fn expects_report(&self) -> bool {
        !self.is_minority() && self.fault.is_reported(self.phase, self.nodes())
    }

    /// A request for the tested lock, whose log lines name this case.
    pub(crate) fn request(&self, manager: &LockManager) -> LockRequest {
        manager.lock(self.key()).name(self.to_string().leak())
    }

    /// The number of nodes that work until the fault starts. A wrong URL never works.
    pub(crate) fn usable_nodes(&self) -> usize {
        if self.fault.kind.is_in_the_url() {
            self.nodes() - self.faulty
        } else {
            self.nodes()
        }
    }

    /// Whether the manager can acquire a lock until the fault starts.
    pub(crate) fn has_quorum_before_fault(&self) -> bool {
        2 * self.usable_nodes() > self.nodes()
    }

    pub(crate) fn build_manager(&self) -> LockManager {
        let login = match self.fault.kind {
            FaultKind::PasswordRequired => String::new(),
            _ => format!("{USER}:{PASSWORD_IN_URL}@"),
        };
        let tls = Tls::new().ca_pem(Certificate::self_signed_server().pem);
        let nodes = (0..self.nodes()).map(|node| {
            let address = format!("{login}{}", self.address_of(node));
            match self.fault.kind {
                FaultKind::TlsUrl if node < self.faulty => {
                    NodeSpec::from(format!("rediss://{address}")).tls(tls.clone())
                }
                _ => NodeSpec::from(format!("redis://{address}")),
            }
        });
        let builder = LockManager::builder()
            .prefix("")
            .accept("eviction,restarts")
            .node_timeout(NODE_TIMEOUT)
            .max_ttl(MAX_TTL);
        let manager = nodes.fold(builder, LockManagerBuilder::node).build();
        manager.expect("invalid configuration")
    }

    fn address_of(&self, node: usize) -> String {
        match self.fault.kind {
            FaultKind::UnknownName if node < self.faulty => {
                format!("lock-node-{node}.invalid:6379")
            }
            _ => self.fleet.proxies()[node].name(),
        }
    }

    /// Breaks all faulty nodes at the same time.
    pub(crate) async fn break_nodes(&self) -> Vec<BrokenNode<'a>> {
        let (servers, proxies) = (self.fleet.servers(), self.fleet.proxies());
        let nodes = servers.iter().zip(proxies).take(self.faulty);
        let key = self.key();
        let breaking = nodes.map(|(server, proxy)| {
            let node = Node { server, proxy };
            node.break_with(self.fault.kind, self.phase, &key)
        });
        join_all(breaking).await
    }

    /// If the servers have restarted, waits until the manager is connected to them again.
    pub(crate) async fn wait_for_restart(&self, manager: &LockManager) {
        if !matches!(self.fault.kind, FaultKind::Restart) || self.is_minority() {
            return;
        }
        let what = format!("{self}: the manager is connected again");
        eventually_async(DEADLINE, &what, || async {
            match manager.lock("matrix:probe").ttl(TTL).acquire().await {
                Ok(lease) => lease.release().await.map_err(|error| error.to_string()),
                Err(error) => {
                    let failed = |vote: &NodeVote| matches!(vote.vote, Vote::Failed(_));
                    if error.votes().iter().any(failed) {
                        Err(error.to_string())
                    } else {
                        Ok(())
                    }
                }
            }
        })
        .await;
    }

    async fn run(&self) {
        let (result, manager, broken_nodes) = match self.phase {
            Phase::Connecting => phases::connecting(self).await,
            Phase::Acquiring => phases::acquiring(self).await,
            Phase::Holding => phases::holding(self).await,
            Phase::Waiting => phases::waiting(self).await,
            Phase::Releasing => phases::releasing(self).await,
        };
        self.check(&result);
        for server in self.healthy_servers() {
            let has_no_ttl = |key: &String| server.pttl(key) == -1;
            assert_eq!(
                server.keys(KEYS).into_iter().find(has_no_ttl),
                None,
                "{self}"
            );
        }

        let key = self.key();
        join_all(broken_nodes.into_iter().map(|node| node.repair(&key))).await;
        for server in self.fleet.servers() {
            release_other_client(server, &key);
        }
        if self.fault.recovery != Recovery::NewUrl {
            self.assert_works_again(&manager).await;
            self.assert_no_keys().await;
            self.wait_until_all_nodes_are_used(&manager).await;
            assert_no_password(&format!("{manager:?}"));
        }
        self.assert_no_keys().await;
        self.check_report().await;
    }

    async fn check_report(&self) {
        lock_runtime::__private::flush_logs(DEADLINE);
        let name = self.to_string();
        let expected = usize::from(self.expects_report());
        eventually(DEADLINE, &format!("{self}: {expected} reports"), || {
            let is_report = |line: &&str| line.contains("lock vanished") && line.contains(&name);
            logs::captured().lines().filter(is_report).count() == expected
        })
        .await;
    }

    fn check(&self, result: &PhaseResult) {
        let PhaseResult {
            outcome,
            took,
            text,
            votes,
        } = result;
        let expected = self.expected();
        assert_eq!(*outcome, expected, "{self}: after {took:.1?}: {text}");
        let limit = expected.time_limit(self.phase) + TOLERANCE;
        assert!(
            *took <= limit,
            "{self}: took {took:.1?}, which is more than {limit:?}: {text}"
        );
        assert_no_password(text);

        let names_faulty_nodes = matches!(
            outcome,
            Outcome::NoQuorum | Outcome::Expired | Outcome::Unreachable | Outcome::NotStarted
        );
        if !names_faulty_nodes {
            return;
        }
        let reasons = self.fault.current_reasons().in_phase(self.phase);
        for node in 0..self.faulty {
            let address = self.address_of(node);
            let vote = votes
                .iter()
                .find(|vote| *vote.node == address)
                .unwrap_or_else(|| panic!("{self}: the error does not name {address}: {text}"))
                .to_string();
            assert!(text.contains(&vote), "{self}: {vote} is not in {text}");
            assert!(
                reasons.iter().any(|reason| vote.contains(reason)),
                "{self}: `{vote}` contains none of {reasons:?}"
            );
        }
    }

    async fn assert_works_again(&self, manager: &LockManager) {
        let limit = self.fault.recovery.time_limit() + TOLERANCE;
        let request = manager.lock("matrix:again").ttl(TTL).wait(limit);
        let lease = request.acquire().await.unwrap_or_else(|error| {
            panic!("{self}: the manager does not work again after {limit:?}: {error}")
        });
        let released = lease.release().await;
        released.unwrap_or_else(|error| panic!("{self}: release failed: {error}"));
    }

    /// A failed request may leave locks on some nodes. The library must release them.
    async fn assert_no_keys(&self) {
        self.fleet.assert_no_key_without_ttl();
        let limit = self.fault.recovery.time_limit() + RELEASE_RETRY + TOLERANCE;
        self.fleet.assert_no_keys_within(limit, KEYS).await;
    }

    /// Acquires locks until one of them is on every usable node.
    pub(crate) async fn wait_until_all_nodes_are_used(&self, manager: &LockManager) {
        let what = format!("{self}: every node is used");
        eventually_async(DEADLINE, &what, || async {
            let request = manager.lock("matrix:all").ttl(TTL).wait(DEADLINE);
            let lease = request.acquire().await.map_err(|error| error.to_string())?;
            let nodes = self.fleet.nodes_with("matrix:all");
            lease.release().await.map_err(|error| error.to_string())?;
            if nodes >= self.usable_nodes() {
                Ok(())
            } else {
                Err(format!("the lock is on {nodes} nodes"))
            }
        })
        .await;
    }
}
