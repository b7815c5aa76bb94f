//! The plan of a simulated world: its faults, clocks and sizes. It follows from the seed, before any client runs. All
//! times are milliseconds since the start.

use std::sync::Arc;

use super::rng::Rng;
use crate::node::PermitKeys;

/// A restarted node abstains for this time.
pub(super) const MAX_TTL: u64 = 800;

pub(super) const NODE_TIMEOUT: u64 = 40;

/// No fault happens after this time.
pub(super) const FAULTS_END: u64 = 2_500;

/// The votes of all nodes count after this time. So each waiting caller has to get the lock.
pub(super) const ALL_NODES_VOTE: u64 = FAULTS_END + 3 * MAX_TTL;

/// How long a caller may have to wait for the lock then.
pub(super) const MAX_WAIT: u64 = 1_500;

/// All clients have finished.
const CLIENTS_END: u64 = ALL_NODES_VOTE + MAX_WAIT + 500;

/// All keys have expired.
pub(super) const END: u64 = CLIENTS_END + 2 * MAX_TTL;

/// Each world from this seed on is a new deployment. All its nodes are new, and crash while the clients grant them
/// votes.
pub(super) const NEW_DEPLOYMENTS: u64 = 1_000_000;

/// In each world from this seed on, the clients run jobs with `every` and `tick`.
pub(super) const JOBS: u64 = 2_000_000;

/// In each world from this seed on, the clients call functions with `remember` instead.
pub(super) const RESULTS: u64 = 3_000_000;

/// From this seed on, those functions are long, and the first client loses one node after the other. So its lock moves
/// between the nodes without being lost.
pub(super) const MOVING_LOCKS: u64 = 4_000_000;

/// The TTL in those worlds.
pub(super) const MOVING_TTL: u64 = 150;

/// From this seed on, the worlds are like those of [`RESULTS`], and most bodies have a point of no return.
pub(super) const MARKS: u64 = 5_000_000;

/// From this seed on, the clients share the permits of one lock. The recorder counts each permit as a key.
pub(super) const PERMITS: u64 = 6_000_000;

/// From this seed on, most functions release in the background.
pub(super) const BACKGROUND: u64 = 7_000_000;

/// Only one worker uses a key that begins with this. The servers refuse its first release, as for a script that they do not know.
pub(super) const OWN_KEY: &str = "own-";

/// A deliberate mistake in the nodes. The recorder has to detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mutant {
    RestartedNodesVote,
    /// Restarted nodes abstain for half of the necessary time.
    RestartedNodesVoteEarly,
    FencesAreNotStored,
    /// Clocks of nodes are 10% too fast, which is more than the drift allows for.
    ClocksRunFast,
    ReleasesDoNothing,
    /// A release with any token deletes the lock.
    ReleasesIgnoreTheOwner,
    KeysNeverExpire,
    ForceReleaseDeletesTheLock,
    ForceReleaseDoesNothing,
    /// A node only stores the record of a job if the job has the lock there.
    RecordsNeedTheLock,
    OlderRecordsReplaceNewer,
    /// A release frees the lock, and the record is stored after the next request.
    RecordsAreLate,
    /// A node stores a result even if it has accepted a larger fencing token.
    ResultsIgnoreTheFence,
    /// A node confirms a result that it has refused. So the holder returns before a majority has the result.
    RefusedResultsAreConfirmed,
    /// A node frees the lock even if it refuses the result of the holder.
    RefusalsFreeTheLock,
    /// A node that grants the lock does not report its result.
    GrantsHideTheResult,
    /// A node confirms a clearing, and keeps the result.
    ClearingsDoNothing,
    /// A node stores a mark even if it has another one.
    MarksReplaceOthers,
    /// A node confirms a mark that it has refused. So a body passes with its mark on a minority.
    RefusedMarksAreConfirmed,
    /// A body that takes its mark back deletes any mark.
    DeletionsIgnoreTheToken,
    /// The release of a permit also frees permit 0.
    ReleasesFreeAnotherPermit,
    /// A survey reports each permit as taken.
    SurveysHideFreePermits,
    /// A node confirms a repeated release, and keeps the lock.
    RepeatedReleasesDoNothing,
}

/// A node between a start and the next crash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Incarnation {
    pub(super) from: u64,
    pub(super) to: u64,
    /// The data from before the crash is still there.
    pub(super) keeps_data: bool,
    /// Its vote counts after this time.
    pub(super) votes_from: u64,
}

/// No message passes between a client and a node during this time.
#[derive(Clone, Copy, Debug)]
struct Silence {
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
    /// All clock rates are within the drift that leases allow for.
    pub(super) is_within_drift: bool,
    /// By client and node: how much of a TTL passes before the node deletes the key, in thousandths.
    pub(super) clock_rates: Vec<Vec<u64>>,
    /// By node.
    pub(super) incarnations: Vec<Vec<Incarnation>>,
    silences: Vec<Silence>,
    /// Start and end of the planned pauses, by client.
    pub(super) pauses: Vec<Vec<(u64, u64)>>,
    /// One in this number of requests pauses its client when it is sent. 0: none.
    pub(super) random_pauses: u64,
    /// By client: the network loses all its messages after this time.
    disconnected_from: Vec<Option<u64>>,
    /// By client: how wrong its wall clock is from each time on.
    pub(super) clock_errors: Vec<Vec<(u64, i64)>>,
    /// All callers use the longest TTL, never renew, and hold each lock until it is lost.
    pub(super) holds_until_lost: bool,
    /// One in this number of requests meets a fault of its connection. 0: none.
    pub(super) connection_faults: u64,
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
        let silences = (0..rng.index(4))
            .map(|_| {
                let from = rng.between(0, FAULTS_END - 1);
                Silence {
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
            silences,
            pauses,
            random_pauses: if is_new_deployment { 25 } else { random_pauses },
            disconnected_from,
            clock_errors,
            holds_until_lost,
            connection_faults: [0, 60, 25, 12][rng.index(4)],
        }
    }

    /// The current incarnation of a node. `None`: the node is down.
    pub(super) fn incarnation(&self, node: usize, at: u64) -> Option<usize> {
        self.incarnations[node]
            .iter()
            .position(|incarnation| (incarnation.from..incarnation.to).contains(&at))
    }

    /// Whether messages between the client and the node are lost.
    pub(super) fn is_silent(&self, client: usize, node: usize, at: u64) -> bool {
        let mut silences = self.silences.iter();
        let (turn, since) = (at / (2 * MOVING_TTL), at % (2 * MOVING_TTL));
        let is_away = turn % self.nodes as u64 == node as u64 && since < MOVING_TTL * 4 / 3;
        self.is_disconnected(client, at)
            || self.has_moving_locks() && client == 0 && is_away && at < FAULTS_END
            || silences.any(|silence| {
                silence.client == client
                    && silence.node == node
                    && (silence.from..silence.to).contains(&at)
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

    pub(super) fn has_crowd(&self) -> bool {
        self.seed % 5 == 4
    }

    /// Half of the worlds with permits have it too.
    pub(super) fn releases_in_background(&self) -> bool {
        self.seed >= BACKGROUND || self.has_permits() && self.seed.is_multiple_of(2)
    }

    /// The name of a key on the nodes.
    pub(super) fn wire(&self, key: usize) -> Arc<str> {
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
    /// No node has a vote at the start.
    has_new_nodes: bool,
    /// Only the last node loses data, because results would not survive more.
    has_results: bool,
    /// All nodes crash within 100 ms after this time.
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

    /// The crate does not protect a deployment that loses all its data at once, so one node always keeps its data. In a
    /// new deployment, some nodes may not know yet that they have a vote. There, a majority keeps its data.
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

/// If nodes lose fencing tokens, only the wall clocks make the next tokens larger. Then the clocks may differ by less
/// than the longest lease, minus the time of an acquire.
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
