//! The plan for a world in which every node rejects the result of a holder whose lease is still valid.
//!
//! The holder is cut off from each node in turn until its lock expires there, so its rival stores a larger fencing token
//! on all of them. The holder then pauses just after it has sent its result, which gives the rival time to take over.

use super::{END, LimitedRate, Mutant, NODE_TIMEOUT, Partition, RESULTS, Scenario};

pub(in crate::simulation) const HOLDER: usize = 0;
pub(in crate::simulation) const TTL: u64 = 300;
pub(in crate::simulation) const BODY: u64 = 2_200;

impl Scenario {
    pub(in crate::simulation) fn with_refused_result(seed: u64, mutant: Option<Mutant>) -> Self {
        let starts = [100, 750, 1_400].into_iter().enumerate();
        let partitions = starts.map(|(node, from)| Partition {
            client: HOLDER,
            node,
            from,
            to: from + TTL + 100,
        });
        // The body ends during the first pause, so the result is sent between the two.
        let pauses = vec![(BODY, BODY + 50), (BODY + 51, BODY + 130)];
        Self {
            mutant,
            keys: 1,
            partitions: partitions.collect(),
            pauses: vec![pauses, Vec::new()],
            limited_rate: None,
            node_timeout: NODE_TIMEOUT,
            ..Self::with_limited_rate(RESULTS + seed, 2, 3, LimitedRate::default(), END)
        }
    }
}
