//! The state of the model.
//!
//! Times are relative, so that the same situation is the same state at any time. The link from a client to a node is a
//! part of the node. So nodes differ in nothing else, and their order does not matter.

use std::hash::{Hash, Hasher};

use crate::protocol::Protocol;
use crate::request::{Kind, Queue, Request};
use crate::votes::majority;

/// A state with `C` clients and `N` nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct State<const C: usize, const N: usize> {
    pub(crate) nodes: [Node<C>; N],
    pub(crate) clients: [Client; C],
    /// Ticks since the start. It stays zero if clocks stand still.
    pub(crate) time: u8,
    pub(crate) remaining_crashes: u8,
    pub(crate) remaining_losses: u8,
    pub(crate) remaining_repeats: u8,
    /// The fencing tokens that holders have got, one bit for each token.
    pub(crate) issued_fences: u32,
    /// A holder got a fencing token that was not larger than an earlier one.
    pub(crate) has_small_fence: bool,
    pub(crate) fence_loss: FenceLoss,
}

/// Whether a crash has deleted fencing tokens that no renewal has stored again. Used with
/// [`Protocol::renew_after_crash`] only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FenceLoss {
    #[default]
    None,
    Lost,
    /// A renewal was sent after the crash.
    Renewing,
    /// A client acquired the lock before the renewal.
    GrantedBeforeRenewal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node<const C: usize> {
    pub(crate) key: Option<Key>,
    /// Ticks until the node votes again after a crash.
    pub(crate) votes_in: u8,
    /// The stored fencing token.
    pub(crate) fence: u8,
    pub(crate) links: [Link; C],
}

/// The lock on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Key {
    pub(crate) owner: Owner,
    /// In ticks.
    pub(crate) expires_in: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Owner {
    pub(crate) client: u8,
    pub(crate) attempt: u8,
}

/// The connection from a client to a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Link {
    pub(crate) queue: Queue,
    /// The answer to the latest request.
    pub(crate) answer: Answer,
    /// The node refused the acquire, so the client does not have the lock there.
    pub(crate) is_refused: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Answer {
    #[default]
    None,
    /// The node granted the request. The client has not received this yet. The number is the fencing token that was
    /// stored before.
    GrantSent(u8),
    /// The same, but the node had a vote and has crashed since.
    GrantSentBeforeCrash(u8),
    /// The client has received the grant, and it counts as a vote.
    Granted(u8),
    /// The client has received an answer that does not count as a vote.
    Refused,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Client {
    pub(crate) phase: Phase,
    /// The current attempt, or the next one if the client is idle.
    pub(crate) attempt: u8,
    /// Ticks since the request was sent that started the lease.
    pub(crate) lease_age: u8,
    /// The number of the latest request in this attempt.
    pub(crate) round: u8,
    /// How many renewals this attempt has sent.
    pub(crate) renewals: u8,
    /// Ticks since the pending renewal was sent.
    pub(crate) renewal_age: Option<u8>,
    /// How often this grant was handed over.
    pub(crate) handovers: u8,
    /// The first fencing token of the proposed block, or the token of the holder.
    pub(crate) fence: u8,
    /// The last fencing token of the block.
    pub(crate) block_end: u8,
    /// The largest fencing token that the client has seen.
    pub(crate) largest_seen: u8,
    /// The next fencing token must be larger than this.
    pub(crate) fence_floor: u8,
    /// Another client got the lock after this one.
    pub(crate) is_superseded: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Phase {
    #[default]
    Idle,
    Acquiring,
    /// The client has a majority, but its fencing token was too small.
    RaisingFence,
    Holding,
}

impl<const C: usize, const N: usize> State<C, N> {
    pub(crate) fn new(protocol: &Protocol) -> Self {
        let node = Node {
            key: None,
            votes_in: 0,
            fence: protocol.initial_fence,
            links: [Link::default(); C],
        };
        Self {
            nodes: [node; N],
            clients: [Client::default(); C],
            time: 0,
            remaining_crashes: protocol.crashes,
            remaining_losses: protocol.losses,
            remaining_repeats: protocol.repeated_releases,
            issued_fences: 1 << protocol.initial_fence,
            has_small_fence: false,
            fence_loss: FenceLoss::None,
        }
    }

    /// The largest fencing token that a holder has got.
    pub(crate) fn largest_fence(&self) -> u8 {
        u8::try_from(self.issued_fences.bit_width()).map_or(0, |bits| bits.saturating_sub(1))
    }

    pub(crate) fn links_mut(&mut self, client: usize) -> impl Iterator<Item = &mut Link> {
        self.nodes
            .iter_mut()
            .map(move |node| &mut node.links[client])
    }

    /// The links from a client to these nodes.
    pub(crate) fn links_to(&self, nodes: NodeSet, client: usize) -> impl Iterator<Item = &Link> {
        let all = self.nodes.iter().enumerate();
        let chosen = all.filter(move |&(node, _)| nodes.contains(node));
        chosen.map(move |(_, node)| &node.links[client])
    }

    /// Returns the same state for all states that differ only in the order of equal nodes or equal clients. This keeps
    /// the number of states small. Nodes are equal if they are neighbors and the same clients use them.
    pub(crate) fn canonical(mut self, node_sets: &[NodeSet], clients_are_equal: bool) -> Self {
        let users = |node: usize| node_sets.iter().map(move |nodes| nodes.contains(node));
        let mut first = 0;
        for node in 1..=N {
            if node == N || !users(first).eq(users(node)) {
                self.nodes[first..node].sort_unstable();
                first = node;
            }
        }
        if !clients_are_equal {
            return self;
        }
        let mut smallest = self;
        // Swapping neighbors in turn reaches all orders of two or three clients.
        let orders: usize = (1..=C).product();
        for swap in 1..orders {
            self.swap_clients(swap % (C - 1));
            self.nodes.sort_unstable();
            smallest = smallest.min(self);
        }
        smallest
    }

    fn swap_clients(&mut self, first: usize) {
        self.clients.swap(first, first + 1);
        for node in &mut self.nodes {
            node.links.swap(first, first + 1);
            if let Some(Key { owner, .. }) = &mut node.key {
                if usize::from(owner.client) == first {
                    owner.client += 1;
                } else if usize::from(owner.client) == first + 1 {
                    owner.client -= 1;
                }
            }
        }
    }
}

/// The nodes that a client uses, one bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeSet(pub(crate) u8);

impl NodeSet {
    pub(crate) fn contains(self, node: usize) -> bool {
        self.0 & (1 << node) != 0
    }

    pub(crate) fn majority(self) -> usize {
        majority(self.len())
    }

    pub(crate) fn len(self) -> usize {
        self.0
            .count_ones()
            .try_into()
            .expect("there are at most 8 nodes")
    }
}

/// Packs all fields into few numbers, because the checker hashes every state several times.
impl<const C: usize> Hash for Node<C> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let key = self.key.map_or([0; 3], |Key { owner, expires_in }| {
            [owner.client + 1, owner.attempt, expires_in]
        });
        let mut packed = u128::from_le_bytes(padded(key)) << 16
            | u128::from(self.votes_in) << 8
            | u128::from(self.fence);
        for link in &self.links {
            let (answer, stored) = match link.answer {
                Answer::None => (0, 0),
                Answer::Refused => (1, 0),
                Answer::GrantSent(stored) => (2, stored),
                Answer::GrantSentBeforeCrash(stored) => (3, stored),
                Answer::Granted(stored) => (4, stored),
            };
            let answer = u128::from(stored) << 4 | u128::from(link.is_refused) << 3 | answer;
            packed = packed << 12 | answer;
            link.queue.hash(state);
        }
        state.write_u128(packed);
    }
}

impl Hash for Client {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let fields = [
            self.phase as u8,
            self.attempt,
            self.lease_age,
            self.round,
            self.renewals,
            self.renewal_age.map_or(0, |age| age + 1),
            self.handovers,
            self.fence,
            self.block_end,
            self.largest_seen,
            self.fence_floor,
            self.is_superseded.into(),
        ];
        state.write_u128(u128::from_le_bytes(padded(fields)));
    }
}

fn padded<const N: usize>(fields: [u8; N]) -> [u8; 16] {
    let mut all = [0; 16];
    all[..N].copy_from_slice(&fields);
    all
}

impl<const C: usize> Node<C> {
    pub(crate) fn is_owned_by(&self, client: usize) -> bool {
        (self.key).is_some_and(|key| usize::from(key.owner.client) == client)
    }

    /// Whether the lock on this node is in use, or a release of it is on its way.
    pub(crate) fn has_no_leftover(&self, protocol: &Protocol, clients: &[Client; C]) -> bool {
        let Some(Key { owner, .. }) = self.key else {
            return true;
        };
        let client = &clients[usize::from(owner.client)];
        let link = &self.links[usize::from(owner.client)];
        let is_used = client.phase != Phase::Idle
            && protocol.owner_token(client.attempt) == owner.attempt
            && !link.is_refused;
        let releases = |request: Request| {
            request.kind == Kind::Release && protocol.owner_token(request.attempt) == owner.attempt
        };
        is_used || link.queue.iter().any(releases)
    }
}
