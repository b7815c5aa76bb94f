//! The plan for a world in which a holder's result is lost with its connections, and all later responses to the holder
//! arrive after `node_timeout`. The nodes execute its retries, although each of them times out.

use super::refusal::{BODY, HOLDER};
use super::{END, Incarnation, LimitedRate, NODE_TIMEOUT, RESULTS, Scenario};
use crate::simulation::network::Slowdown;

impl Scenario {
    pub(in crate::simulation) fn with_lost_result(seed: u64, nodes: usize) -> Self {
        let slowdown = Slowdown {
            time: BODY..END,
            delay: NODE_TIMEOUT..=NODE_TIMEOUT,
            client: Some(HOLDER),
        };
        let rate = LimitedRate {
            slowdown: Some(slowdown),
            ..LimitedRate::default()
        };
        // The body ends while the nodes are unreachable.
        let reachable = [(0, BODY), (BODY + 50, u64::MAX)].map(|(from, to)| Incarnation {
            from,
            to,
            keeps_data: true,
            votes_from: 0,
        });
        Self {
            keys: 1,
            incarnations: vec![reachable.to_vec(); nodes],
            node_timeout: NODE_TIMEOUT,
            ..Self::with_limited_rate(RESULTS + seed, 2, nodes, rate, END)
        }
    }
}
