//! Checks a deployment for problems that make its locks unsafe or unavailable.
//!
//! Each node [diagnoses](Node::diagnose) its servers, and the [`findings`](mod@findings) module interprets the results.

mod finding;
mod findings;
pub mod names;
mod report;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::node::redis::admin::facts::{Diagnosis, ServerFound};
use crate::node::{Deadline, Node};
use crate::quorum::Quorum;

pub use finding::{DownCause, Finding, FindingKind, Severity};
pub use report::{Report, ServerReport, ServerState};

use findings::{Deployment, DiagnosedNode};

/// Implements [`LockManager::check`](crate::LockManager::check).
pub(crate) async fn check(quorum: &Arc<Quorum>) -> Report {
    // Wait much longer than `node_timeout`, so that nodes that are too slow for locks can still be diagnosed.
    const MIN_TIMEOUT: Duration = Duration::from_secs(2);
    let limit = quorum.node_timeout.saturating_mul(10).max(MIN_TIMEOUT);
    let task_quorum = Arc::clone(quorum);
    let diagnoses = quorum.context.runtime.run_to_end(async move {
        task_quorum.startup.finished().await;
        let deadline = Deadline::within(limit);
        let nodes = task_quorum.nodes().iter();
        join_all(nodes.map(|node| Arc::clone(node).diagnose(deadline))).await
    });
    let stopped = |node: &Arc<dyn Node>| {
        let name = Arc::clone(node.name());
        let found = ServerFound::Down("the lock manager has stopped".into());
        vec![Diagnosis { name, found }]
    };
    let diagnoses = diagnoses
        .await
        .unwrap_or_else(|| quorum.nodes().iter().map(stopped).collect());
    let nodes = quorum.nodes().iter().zip(diagnoses);
    Report::new(&Deployment {
        needed: quorum.majority(),
        node_timeout: quorum.node_timeout,
        max_ttl: quorum.context.max_ttl,
        risks: quorum.context.risks.clone(),
        nodes: nodes
            .map(|(node, servers)| DiagnosedNode {
                node: Arc::clone(node.name()),
                servers,
            })
            .collect(),
    })
}
