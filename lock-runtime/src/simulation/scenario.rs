//! The plan for a simulated world: its size, faults and clock errors. It is derived from the seed before any client
//! runs. All times are in milliseconds since the start of the simulation.

mod lost_result;
mod overload;
pub(super) mod refusal;

use std::sync::Arc;

use super::network::LimitedRate;
use super::rng::Rng;
use crate::node::PermitKeys;

/// The longest TTL of a lock, and therefore how long a restarted node abstains.
pub(super) const MAX_TTL: u64 = 800;

pub(super) const NODE_TIMEOUT: u64 = 40;

/// The end of all crashes, pauses and network faults, except that a disconnected client stays disconnected. Clock
/// errors continue.
pub(super) const FAULTS_END: u64 = 2_500;

/// The time by which all nodes vote again. From then on, every waiting caller must get the lock.
pub(super) const ALL_NODES_VOTE: u64 = FAULTS_END + 3 * MAX_TTL;

/// The longest that a caller should have to wait for a lock after [`ALL_NODES_VOTE`].
pub(super) const MAX_WAIT: u64 = 1_500;

/// The time by which all clients must have finished.
const CLIENTS_END: u64 = ALL_NODES_VOTE + MAX_WAIT + 500;

/// The end of the simulation, by which all locks must have expired.
const END: u64 = CLIENTS_END + 2 * MAX_TTL;

/// The first seed of the worlds that simulate a new deployment. All nodes are new, and they crash while the clients are
/// granting them their votes.
pub(super) const NEW_DEPLOYMENTS: u64 = 1_000_000;

/// The first seed of the worlds in which clients run jobs with `every` and `tick`.
pub(super) const JOBS: u64 = 2_000_000;

/// The first seed of the worlds in which clients call functions with `remember`.
pub(super) const RESULTS: u64 = 3_000_000;

/// The first seed of the worlds with long-running `remember` functions, in which the first client is cut off from each
/// node in turn. Its lock can therefore move between the nodes without being lost.
pub(super) const MOVING_LOCKS: u64 = 4_000_000;

/// The lock TTL in the [`MOVING_LOCKS`] worlds.
pub(super) const MOVING_TTL: u64 = 150;

/// The first seed of the worlds that resemble [`RESULTS`], except that most bodies have a point of no return.
pub(super) const MARKS: u64 = 5_000_000;

/// The first seed of the worlds in which clients share the permits of one lock. The recorder treats each permit as a
/// key.
pub(super) const PERMITS: u64 = 6_000_000;

/// The first seed of the worlds in which most calls release their locks in the background.
pub(super) const BACKGROUND: u64 = 7_000_000;

/// The first seed of the worlds in which an operator pauses and resumes locks.
pub(super) const OPERATOR_PAUSES: u64 = 8_000_000;

/// The prefix of keys that only one worker uses. The servers refuse the first attempt to release such a key, as if they
/// did not have the script.
pub(super) const OWN_KEY_PREFIX: &str = "own-";

/// A bug that is deliberately injected into the nodes, to verify that the simulation detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutant {
    RestartedNodesVote,
    /// Restarted nodes abstain for half of the necessary time.
    RestartedNodesVoteEarly,
    FencesAreNotStored,
    /// The nodes' clocks run about 10% fast, which exceeds the drift allowance.
    ClocksRunFast,
    ReleasesDoNothing,
    /// A node executes each release twice, and sends the second response, as if a resent release were counted.
    ReleasesRunTwice,
    /// A release with any token deletes the lock.
    ReleasesIgnoreTheOwner,
    KeysNeverExpire,
    ForceReleaseDeletesTheLock,
    ForceReleaseDoesNothing,
    /// `resume` ends a pause at once, although the stopped holder may still use its lease.
    ResumeFreesTheKey,
    /// A node stores a last-run record only if the job holds the lock on that node.
    RecordsNeedTheLock,
    OlderRecordsReplaceNewer,
    /// A release frees the lock immediately, but its record is stored only after the next request of another owner.
    RecordsAreLate,
    /// A node stores a result even if it has accepted a larger fencing token.
    ResultsIgnoreTheFence,
    /// A node confirms a result that it refused, so the holder returns before a majority has the result.
    RefusedResultsAreConfirmed,
    /// A node frees the lock even if it refuses the result of the holder.
    RefusalsFreeTheLock,
    /// A node omits its stored result from the response when it grants the lock.
    GrantsHideTheResult,
    /// A node always reports the same large fencing token, so every caller proposes its successor.
    GrantsReportTheSameFence,
    /// A node confirms that it cleared a result, but keeps it.
    ClearingsDoNothing,
    /// A node stores an in-doubt marker even if it already has another call's marker.
    MarksReplaceOthers,
    /// A node confirms an in-doubt marker that it refused, so a body continues although only a minority has its marker.
    RefusedMarksAreConfirmed,
    /// A request to withdraw an in-doubt marker deletes any marker, regardless of its fencing token.
    DeletionsIgnoreTheToken,
    /// The release of a permit also frees permit 0.
    ReleasesFreeAnotherPermit,
    /// A node reports every permit as taken.
    SurveysHideFreePermits,
    /// A node confirms a retried release, but keeps the lock.
    RepeatedReleasesDoNothing,
}

/// One lifetime of a node's server, from a start until the next crash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Incarnation {
    pub(super) from: u64,
    pub(super) to: u64,
    /// Whether the data of the previous incarnation survived the crash.
    pub(super) keeps_data: bool,
    /// The time at which the restart guard lets this incarnation vote, unless a client grants its vote earlier.
    pub(super) votes_from: u64,
}

/// A network partition: an interval in which all messages between one client and one node are lost.
#[derive(Clone, Copy, Debug)]
struct Partition {
    client: usize,
    node: usize,
    from: u64,
    to: u64,
}

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    mutant: Option<Mutant>,
    pub(super) clients: usize,
    pub(super) nodes: usize,
    pub(super) keys: usize,
    /// Whether all clock rates are meant to stay within the drift allowance, so that mutual exclusion must hold.
    pub(super) is_within_drift: bool,
    /// How much of a TTL elapses before the node deletes the key, in thousandths. Indexed by client and then by node.
    pub(super) clock_rates: Vec<Vec<u64>>,
    /// Each node's incarnations, in chronological order.
    pub(super) incarnations: Vec<Vec<Incarnation>>,
    partitions: Vec<Partition>,
    /// Start and end of the planned pauses, by client.
    pub(super) pauses: Vec<Vec<(u64, u64)>>,
    /// On average, one in this many requests pauses its client when it is sent. Zero disables these pauses.
    pub(super) random_pauses: u64,
    /// For each client, the time from which the network loses all its messages, if any.
    disconnected_from: Vec<Option<u64>>,
    /// For each client, the offsets of its wall clock from the true time, as `(start time, offset)` pairs.
    pub(super) clock_errors: Vec<Vec<(u64, i64)>>,
    /// Whether the random lock and permit requests use the longest TTL, disable automatic renewal, and usually hold
    /// each lock until it is lost. Jobs and payments ignore this.
    pub(super) holds_until_lost: bool,
    /// On average, one in this many requests suffers a connection fault. Zero disables these faults.
    pub(super) connection_faults: u64,
    /// Without this, the servers execute each request as soon as it arrives.
    pub(super) limited_rate: Option<LimitedRate>,
    /// From this time on, no message takes more than a few milliseconds.
    pub(super) long_delays_end: u64,
    pub(super) node_timeout: u64,
    /// When the clients stop running.
    pub(super) end: u64,
}

impl Scenario {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let mut rng = Rng::new(seed, 1);
        let nodes = if rng.one_in(3) { 5 } else { 3 };
        let clients = 2 + rng.index(2);
        let keys = if (MOVING_LOCKS..MARKS).contains(&seed) {
            3
        } else if (PERMITS..BACKGROUND).contains(&seed) {
            2 + rng.index(2)
        } else if (RESULTS..PERMITS).contains(&seed) {
            12
        } else {
            1 + rng.index(2)
        };
        let is_within_drift = !rng.one_in(5) || mutant.is_some();
        let clock_rates = clock_rates(&mut rng, clients, nodes, is_within_drift, mutant);

        let is_new_deployment = (NEW_DEPLOYMENTS..JOBS).contains(&seed);
        let has_crashes = !rng.one_in(3) || is_new_deployment;
        let has_new_nodes = rng.one_in(4) || is_new_deployment;
        let common_crash = rng.one_in(3).then(|| rng.between(20, FAULTS_END / 2));
        let crashes = Crashes {
            mutant,
            max_incarnations: if has_crashes { 3 } else { 1 },
            has_new_nodes,
            has_results: (RESULTS..PERMITS).contains(&seed),
            common_crash: if is_new_deployment {
                Some(rng.between(20, 120))
            } else {
                common_crash
            },
        };
        let incarnations = crashes.incarnations(&mut rng, nodes, &clock_rates);
        let loses_data = incarnations
            .iter()
            .flatten()
            .any(|incarnation| !incarnation.keeps_data && incarnation.from > 0);
        let clock_errors = clock_errors(&mut rng, clients, loses_data);
        let partitions = (0..rng.index(4))
            .map(|_| {
                let from = rng.between(0, FAULTS_END - 1);
                Partition {
                    client: rng.index(clients),
                    node: rng.index(nodes),
                    from,
                    to: (from + rng.between(20, 600)).min(FAULTS_END),
                }
            })
            .collect();
        let pauses = (0..clients).map(|_| pauses(&mut rng)).collect();
        let disconnected_from = (0..clients)
            .map(|client| {
                let is_disconnected = client > 0 && rng.one_in(12);
                is_disconnected.then(|| rng.between(0, FAULTS_END))
            })
            .collect();
        let holds_until_lost = rng.one_in(4);
        let random_pauses = [0, 180][rng.index(2)];
        Self {
            seed,
            mutant,
            clients,
            nodes,
            keys,
            is_within_drift,
            clock_rates,
            incarnations,
            partitions,
            pauses,
            random_pauses: if is_new_deployment { 25 } else { random_pauses },
            disconnected_from,
            clock_errors,
            holds_until_lost,
            connection_faults: [0, 60, 25, 12][rng.index(4)],
            limited_rate: (seed % 7 == 3).then(LimitedRate::default),
            long_delays_end: FAULTS_END,
            node_timeout: NODE_TIMEOUT,
            end: END,
        }
    }

    /// Returns the node's incarnation at the given time, or `None` if the node is down.
    pub(super) fn incarnation(&self, node: usize, at: u64) -> Option<usize> {
        self.incarnations[node]
            .iter()
            .position(|incarnation| (incarnation.from..incarnation.to).contains(&at))
    }

    /// Whether messages between the client and the node are lost.
    pub(super) fn is_partitioned(&self, client: usize, node: usize, at: u64) -> bool {
        let mut partitions = self.partitions.iter();
        let (turn, since) = (at / (2 * MOVING_TTL), at % (2 * MOVING_TTL));
        let is_away = turn % self.nodes as u64 == node as u64 && since < MOVING_TTL * 4 / 3;
        self.is_disconnected(client, at)
            || self.has_moving_locks() && client == 0 && is_away && at < FAULTS_END
            || partitions.any(|partition| {
                partition.client == client
                    && partition.node == node
                    && (partition.from..partition.to).contains(&at)
            })
    }

    pub(super) fn is_disconnected(&self, client: usize, at: u64) -> bool {
        self.disconnected_from[client].is_some_and(|from| from <= at)
    }

    pub(super) fn has_jobs(&self) -> bool {
        (JOBS..RESULTS).contains(&self.seed)
    }

    pub(super) fn has_results(&self) -> bool {
        (RESULTS..PERMITS).contains(&self.seed)
    }

    pub(super) fn has_moving_locks(&self) -> bool {
        (MOVING_LOCKS..MARKS).contains(&self.seed)
    }

    pub(super) fn has_marks(&self) -> bool {
        (MARKS..PERMITS).contains(&self.seed)
    }

    pub(super) fn has_permits(&self) -> bool {
        (PERMITS..BACKGROUND).contains(&self.seed)
    }

    pub(super) fn has_operator_pauses(&self) -> bool {
        self.seed >= OPERATOR_PAUSES
    }

    pub(super) fn has_crowd(&self) -> bool {
        self.seed % 5 == 4
    }

    /// Whether most calls release in the background, as in the [`BACKGROUND`] worlds and half of those with permits.
    pub(super) fn releases_in_background(&self) -> bool {
        (BACKGROUND..OPERATOR_PAUSES).contains(&self.seed)
            || self.has_permits() && self.seed.is_multiple_of(2)
    }

    /// Returns the name under which the nodes store the key or permit with this index.
    pub(super) fn stored_key(&self, key: usize) -> Arc<str> {
        match u16::try_from(key) {
            Ok(permit) if self.has_permits() => PermitKeys::of("key-0".into()).key(permit),
            _ => format!("key-{key}").into(),
        }
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }
}

fn clock_rates(
    rng: &mut Rng,
    clients: usize,
    nodes: usize,
    is_within_drift: bool,
    mutant: Option<Mutant>,
) -> Vec<Vec<u64>> {
    let uses_limit = rng.one_in(3);
    let mut rate = || match (mutant, is_within_drift, uses_limit) {
        (Some(Mutant::ClocksRunFast), ..) => 900,
        (_, true, true) => 990,
        (_, true, false) => rng.between(990, 1_010),
        (_, false, _) => rng.between(500, 1_300),
    };
    (0..clients)
        .map(|_| (0..nodes).map(|_| rate()).collect())
        .collect()
}

struct Crashes {
    mutant: Option<Mutant>,
    max_incarnations: usize,
    /// Whether all nodes start out new, and therefore abstain at first.
    has_new_nodes: bool,
    /// Whether the world has stored results. If so, only the last node may lose data, because results would not survive
    /// a greater loss.
    has_results: bool,
    /// If set, each node's first crash, if any, happens within 100 ms after this time.
    common_crash: Option<u64>,
}

impl Crashes {
    fn incarnations(
        &self,
        rng: &mut Rng,
        nodes: usize,
        clock_rates: &[Vec<u64>],
    ) -> Vec<Vec<Incarnation>> {
        (0..nodes)
            .map(|node| {
                let rate = clock_rates.iter().map(|rates| rates[node]).min();
                let abstains = MAX_TTL * rate.unwrap_or(1_000) / 1_000;
                let abstains = match self.mutant {
                    Some(Mutant::RestartedNodesVote) => 0,
                    Some(Mutant::RestartedNodesVoteEarly) => abstains / 2,
                    _ => abstains,
                };
                self.incarnations_of(rng, self.always_keeps_data(node, nodes), abstains)
            })
            .collect()
    }

    /// Whether this node is exempt from data loss.
    ///
    /// The crate does not protect a deployment that loses all its data at once, so one node always keeps its data. In a
    /// new deployment a majority does, because some nodes may not have recorded their vote yet.
    fn always_keeps_data(&self, node: usize, nodes: usize) -> bool {
        node == 0
            || (self.has_new_nodes && node <= nodes / 2)
            || (self.has_results && node + 1 < nodes)
    }

    fn incarnations_of(
        &self,
        rng: &mut Rng,
        always_keeps_data: bool,
        abstains: u64,
    ) -> Vec<Incarnation> {
        let mut incarnations = vec![Incarnation {
            from: 0,
            to: u64::MAX,
            keeps_data: false,
            votes_from: if self.has_new_nodes { abstains } else { 0 },
        }];
        let mut crash = match self.common_crash {
            Some(at) => at + rng.between(0, 100),
            None => rng.between(20, FAULTS_END),
        };
        while incarnations.len() < self.max_incarnations && crash + 200 < FAULTS_END {
            if let Some(last) = incarnations.last_mut() {
                last.to = crash;
            }
            let from = crash + rng.between(1, 60) * (1 + 2 * rng.between(0, 1));
            incarnations.push(Incarnation {
                from,
                to: u64::MAX,
                keeps_data: always_keeps_data || rng.one_in(4),
                votes_from: from + abstains,
            });
            crash = from + rng.between(1, FAULTS_END);
        }
        incarnations
    }
}

/// Generates each client's wall clock offsets.
///
/// If nodes lose their fencing tokens, only the wall clocks keep new tokens increasing. The clocks must then differ by
/// less than the longest lease minus the duration of an acquire.
fn clock_errors(rng: &mut Rng, clients: usize, loses_data: bool) -> Vec<Vec<(u64, i64)>> {
    let max = if loses_data { MAX_TTL / 5 } else { 600_000 };
    (0..clients)
        .map(|_| {
            let mut from = 0;
            let mut errors = Vec::new();
            while from < CLIENTS_END && errors.len() < 4 {
                let error = rng.between(0, 2 * max);
                errors.push((from, error.cast_signed() - max.cast_signed()));
                from += rng.between(1, FAULTS_END);
            }
            errors
        })
        .collect()
}

fn pauses(rng: &mut Rng) -> Vec<(u64, u64)> {
    let mut pauses = Vec::new();
    if rng.one_in(2) {
        let mut start = rng.between(1, FAULTS_END);
        while start < FAULTS_END && pauses.len() < 3 {
            let end = (start + rng.between(5, MAX_TTL * 3 / 2)).min(FAULTS_END);
            pauses.push((start, end));
            start = end + rng.between(1, FAULTS_END);
        }
    }
    pauses
}
