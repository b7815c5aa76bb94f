//! The example services with the settings of the manifests, from the first order to the shutdown.

use crate::deploy::kubernetes::node::{Node, SECRETS, lock_nodes, manager};
use crate::deploy::kubernetes::pod::Pod;
use crate::deploy::kubernetes::render::Rendered;
use crate::deploy::kubernetes::rules::PAYMENTS_SHUTDOWN;
use lock_tests::http::{answer, ask, send, try_ask};
use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Postgres, eventually, eventually_async, ready};
use std::io::ErrorKind;
use std::time::Instant;

const ORDER: &str = r#"{"product_id": 9921, "user_id": 7}"#;

/// A running service that uses the lock nodes of the same manifests.
struct Service {
    pod: Pod,
    process: Peer,
}

impl Service {
    fn start(rendered: &Rendered, name: &str, nodes: &[Node], database: &str) -> Self {
        let secrets = [SECRETS, &[("url", database)]].concat();
        let pod = Pod::new(rendered, rendered.get("Deployment", name), 0, &secrets);
        let mut command = pod.run(name);
        command.env("LOCK_NODES", lock_nodes(&pod, name, nodes));
        let process = Peer::start(command);
        Self { pod, process }
    }

    async fn payments(rendered: &Rendered, nodes: &[Node], database: &str) -> Self {
        let mut service = Self::start(rendered, "payments", nodes, database);
        let listening = format!("listening on {}", service.pod.address());
        service.process.expect(&listening).await;
        service
    }

    async fn wait_for_status(&self, request: &str, status: u16) {
        eventually_async(DEADLINE, request, || async {
            let response = ask(&self.pod.address(), request, "").await;
            if response.status == status {
                Ok(())
            } else {
                Err(format!("{response:?}"))
            }
        })
        .await;
    }
}

/// A service that is shutting down may close the connection without a response.
async fn is_ready(address: &str) -> bool {
    match try_ask(address, "GET /ready", "").await {
        Ok(response) => response.status == 200,
        Err(error) => {
            assert_ne!(error.kind(), ErrorKind::TimedOut, "the service hangs");
            false
        }
    }
}

#[tokio::test]
async fn the_help_of_payments_names_its_shutdown_time() {
    let mut command = example("payments");
    command.arg("--help");
    let (_, lines) = Peer::start(command).finish().await;
    let expected = format!("It stops within {PAYMENTS_SHUTDOWN} seconds");
    assert!(
        lines.iter().any(|line| line.contains(&expected)),
        "{lines:?}"
    );
}

/// The order waits for a lock that is released only after SIGTERM.
#[tokio::test]
async fn payments_finishes_an_open_order_before_it_is_killed() {
    let rendered = Rendered::of("overlays/production");
    let (nodes, postgres) = (Node::start_all(&rendered), Postgres::start());
    let mut service = Service::payments(&rendered, &nodes, &postgres.url()).await;
    service.wait_for_status("GET /ready", 200).await;

    // Kubernetes runs the hook before it sends SIGTERM. Orders can still arrive after the hook.
    let shutdown = Instant::now();
    let mut hook = service.pod.pre_stop("payments");
    let locks = manager(&rendered, &nodes)
        .build()
        .expect("the configuration is valid");
    ready(&locks).await;
    let held = locks.lock("product:9921").ttl(DEADLINE).wait(DEADLINE);
    let held = held.acquire().await.expect("the lock is free");
    let (status, _) = hook.finish().await;
    assert!(status.success(), "preStop: {status}");
    let order = send(&service.pod.address(), "POST /v1/checkout", ORDER).await;
    eventually(DEADLINE, "the order waits for the lock", || {
        let waits = |node: &Node| node.has("{shop:product:9921}:lock-waits");
        nodes.iter().any(waits)
    })
    .await;
    service.process.terminate();
    eventually_async(DEADLINE, "the service takes no more orders", || async {
        !is_ready(&service.pod.address()).await
    })
    .await;
    held.release().await.expect("the lock is released");
    let sold = answer(order).await;
    assert_eq!(sold.status, 200, "{sold:?}");
    let (status, lines) = service.process.finish().await;
    assert_eq!((status.code(), lines), (Some(0), Vec::new()));
    let elapsed = shutdown.elapsed();
    assert!(elapsed < service.pod.grace_period(), "{elapsed:?}");
    assert_eq!(postgres.query("SELECT COUNT(*) FROM sales"), "1");
}

/// The dev overlay has one lock node, and `SQLite` instead of PostgreSQL.
#[tokio::test]
async fn without_lock_nodes_payments_is_alive_but_not_ready() {
    let rendered = Rendered::of("overlays/dev");
    let mut nodes = Node::start_all(&rendered);
    let mut service = Service::payments(&rendered, &nodes, "").await;
    service.wait_for_status("GET /ready", 200).await;
    let sold = ask(&service.pod.address(), "POST /v1/checkout", ORDER).await;
    assert_eq!(sold.status, 200, "{sold:?}");
    nodes[0].server.kill();
    service.wait_for_status("GET /ready", 503).await;
    service.wait_for_status("GET /live", 200).await;
    service.process.terminate();
    let (status, _) = service.process.finish().await;
    assert_eq!(status.code(), Some(0));
}

#[tokio::test]
async fn cron_runs_until_sigterm() {
    let rendered = Rendered::of("overlays/production");
    let nodes = Node::start_all(&rendered);
    let mut service = Service::start(&rendered, "cron", &nodes, "");
    // The service stores this key on each node when it connects for the first time.
    eventually(DEADLINE, "the service has reached all nodes", || {
        let has_marker = |node: &Node| node.has("shop:lock-runtime:votes");
        nodes.iter().all(has_marker)
    })
    .await;
    eventually_async(DEADLINE, "the job has metrics", || async {
        let metrics = ask(&service.pod.address(), "GET /metrics", "").await;
        metrics.body.contains("lock_job_overdue_timestamp_seconds{")
    })
    .await;
    service.process.terminate();
    let shutdown = Instant::now();
    let (status, lines) = service.process.finish().await;
    assert_eq!(status.code(), Some(0), "{lines:?}");
    assert!(shutdown.elapsed() < service.pod.grace_period());
}
