//! The faults of nodes, for all programs and tests that run work through them.

use super::Fleet;
use crate::{Disk, Mode};
use std::ops::Range;

/// What happens to a node.
#[derive(Clone, Copy, Debug)]
pub enum NodeFault {
    /// `SIGKILL`. At the end, it starts again with or without its data.
    Killed(Disk),
    /// `SIGSTOP`, and `SIGCONT` at the end.
    Paused,
    /// Its proxy passes no data, and keeps the connections.
    CutOff,
    /// Its answers arrive at the end.
    AnswersHeld,
    /// Its answers never arrive.
    AnswersLost,
    /// Its proxy resets all connections.
    Reset,
}

impl Fleet {
    /// These nodes have the fault until [`end_fault`](Self::end_fault).
    pub fn begin_fault(&self, fault: NodeFault, nodes: Range<usize>) {
        for node in nodes {
            match fault {
                NodeFault::Killed(_) => self.servers()[node].kill(),
                NodeFault::Paused => self.servers()[node].pause(),
                NodeFault::CutOff => self.proxies()[node].set(Mode::Blackhole),
                NodeFault::AnswersHeld => self.proxies()[node].set(Mode::HoldAnswers),
                NodeFault::AnswersLost => self.proxies()[node].set(Mode::DropAnswers),
                NodeFault::Reset => self.proxies()[node].reset(),
            }
        }
    }

    /// Returns when a node that was killed answers again.
    pub async fn end_fault(&self, fault: NodeFault, nodes: Range<usize>) {
        for node in nodes {
            match fault {
                NodeFault::Killed(disk) => self.servers()[node].restart(disk).await,
                NodeFault::Paused => self.servers()[node].resume(),
                _ => self.proxies()[node].set(Mode::Pass),
            }
        }
    }

    /// These nodes have the fault while the future runs.
    pub async fn with_fault(
        &self,
        fault: NodeFault,
        nodes: Range<usize>,
        meanwhile: impl Future<Output = ()>,
    ) {
        self.begin_fault(fault, nodes.clone());
        meanwhile.await;
        self.end_fault(fault, nodes).await;
    }
}
