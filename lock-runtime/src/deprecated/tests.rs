//! Each deprecated function returns the same value as its replacement.

use std::time::Duration;

use crate::Verdict::Free;
use crate::{Holding, LockManager, Shutdown, memory};

const TTL: Duration = Duration::from_secs(8);

fn manager() -> LockManager {
    let builder = LockManager::builder().node(memory()).holder_label("web-1");
    builder.connections_per_node(4).build().expect("valid")
}

#[tokio::test(start_paused = true)]
async fn an_inspection_and_a_forced_release_have_their_old_methods() {
    let locks = manager();
    assert_eq!(locks.inspect("a").await.expect("a key").verdict(), Free);

    let lease = locks.lock("a").ttl(TTL).fenced(true).acquire().await;
    let lease = lease.expect("free");
    let inspection = locks.inspect("a").await.expect("a key");
    let node = &inspection.nodes()[0];
    let holding: &Holding = node.holding().expect("held");
    assert_eq!((inspection.key(), holding.remaining()), ("a", Some(TTL)));
    assert_eq!(node.node(), &*node.node);
    assert!(node.fence() >= Some(lease.fence()));
    assert_eq!((node.abstains(), node.error()), (None, None));

    let forced = locks.force_release("a").await.expect("a key");
    let released = &forced.nodes()[0];
    assert_eq!((forced.key(), released.node()), ("a", node.node()));
    assert_eq!(released.taken_from(), Some(holding.owner()));
    assert_eq!((released.free_in(), released.error()), (Some(TTL), None));
    drop(lease);

    let Shutdown { stopped, .. } = locks.shutdown(TTL).await;
    assert_eq!(stopped, 0);
}

#[tokio::test(start_paused = true)]
async fn the_errors_of_a_node_have_their_old_methods() {
    let locks = LockManager::unavailable();
    let error = locks.lock("a").acquire().await.expect_err("unavailable");
    let vote = &error.votes()[0];
    assert_eq!((vote.node(), vote.vote()), (&*vote.node, &vote.vote));

    let inspection = locks.inspect("a").await.expect("a key");
    assert!(inspection.nodes()[0].error().is_some());
    let forced = locks.force_release("a").await.expect("a key");
    assert!(forced.nodes()[0].error().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_report_has_its_old_methods() {
    let mut report = manager().check().await;
    let finding = &report.findings()[0];
    assert_eq!(finding.found(), finding.summary);
    assert_eq!(finding.risk(), finding.impact);
    assert_eq!(finding.change(), finding.fix);
    assert_eq!(finding.kind(), &finding.kind);
    assert_eq!(finding.severity(), finding.severity);
    assert!(finding.nodes().eq(finding.nodes.iter().map(|it| &**it)));

    let server = &mut report.servers[0];
    (server.node, server.server) = ("node".into(), "server".into());
    (server.replicas, server.round_trip) = (Some(2), Some(TTL));
    server.version = Some("8.0".into());
    let server = &report.servers()[0];
    assert_eq!((server.node(), server.server()), ("node", "server"));
    assert_eq!(
        (server.replicas(), server.round_trip()),
        (Some(2), Some(TTL))
    );
    assert_eq!(
        (server.version(), server.state()),
        (Some("8.0"), &server.state)
    );
}
