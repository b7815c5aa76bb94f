//! The plan for a world whose only problem is the limited service rate of its servers.

use super::{Incarnation, LimitedRate, Scenario};

impl Scenario {
    /// Plans a world with the default `node_timeout` and no faults.
    pub(in crate::simulation) fn with_limited_rate(
        seed: u64,
        clients: usize,
        nodes: usize,
        rate: LimitedRate,
        end: u64,
    ) -> Self {
        let always_up = Incarnation {
            from: 0,
            to: u64::MAX,
            keeps_data: false,
            votes_from: 0,
        };
        Self {
            seed,
            mutant: None,
            clients,
            nodes,
            keys: 0,
            is_within_drift: true,
            clock_rates: vec![vec![1_000; nodes]; clients],
            incarnations: vec![vec![always_up]; nodes],
            partitions: Vec::new(),
            pauses: vec![Vec::new(); clients],
            random_pauses: 0,
            disconnected_from: vec![None; clients],
            clock_errors: vec![Vec::new(); clients],
            holds_until_lost: false,
            connection_faults: 0,
            limited_rate: Some(rate),
            long_delays_end: 0,
            node_timeout: 250,
            end,
        }
    }
}
