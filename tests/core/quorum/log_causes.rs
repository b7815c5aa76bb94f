//! The log names the cause of a mistake in the setup.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Mode, Proxy, RedisServer, eventually, logs, patient_builder, ready};
use std::time::Duration;

fn logged(text: &str) -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(String::from).collect()
}

#[tokio::test]
async fn each_manager_logs_the_settings_that_all_replicas_must_share() {
    logs::capture();
    let server = RedisServer::options().password("hunter2").start();
    let builder = LockManager::builder()
        .prefix("")
        .node(format!("redis://:hunter2@{}/3", server.name()));
    let builder = builder.prefix("shop:").max_ttl(Duration::from_secs(90));
    let locks = builder.build().unwrap();
    drop(locks.clone());
    let [line] = &logged("lock manager started")[..] else {
        panic!("{}", logs::captured())
    };
    let node = format!("{}/3", server.name());
    for part in ["INFO", env!("CARGO_PKG_VERSION"), "shop:", "90s", &node] {
        assert!(line.contains(part), "{part}: {line}");
    }
    assert!(!line.contains("hunter2"), "{line}");
}

#[tokio::test]
async fn another_server_at_the_only_address_is_a_warning_and_a_reconnect_is_not() {
    logs::capture();
    let (first, empty) = (RedisServer::start(), RedisServer::start());
    let proxy = Proxy::start(&first);
    let locks = patient_builder().node(proxy.url()).build().unwrap();
    ready(&locks).await;
    proxy.reset();
    eventually(DEADLINE, "the node is back", || {
        !logged("lock node is back").is_empty()
    })
    .await;
    assert_eq!(logged("was replaced"), [""; 0]);

    proxy.forward_to(empty.address());
    proxy.reset();
    eventually(DEADLINE, "the new server is logged", || {
        !logged("restarted or was replaced").is_empty()
    })
    .await;
    let line = &logged("restarted or was replaced")[0];
    for part in ["WARN", &proxy.name(), "locks, last runs and results"] {
        assert!(line.contains(part), "{part}: {line}");
    }
}

#[tokio::test]
async fn a_port_that_has_never_responded_may_need_tls() {
    // The kernel accepts connections to this port, and nothing reads them.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", silent.local_addr().unwrap());
    let locks = LockManager::builder().prefix("").node(url).build().unwrap();
    lock_tests::eventually_async(DEADLINE, "the error has the hint", || async {
        let error = locks.lock("k").acquire().await.unwrap_err().to_string();
        error.contains("rediss://").then_some(()).ok_or(error)
    })
    .await;
    let report = locks.check().await;
    let suggests_tls = |finding: &lock_runtime::admin::Finding| finding.fix.contains("rediss://");
    assert!(report.findings.iter().any(suggests_tls), "{report}");
}

#[tokio::test]
async fn a_port_that_has_responded_before_does_not_need_tls() {
    logs::capture();
    let server = RedisServer::start();
    let proxy = Proxy::start(&server);
    let locks = LockManager::builder()
        .prefix("")
        .node(proxy.url())
        .build()
        .unwrap();
    ready(&locks).await;
    proxy.set(Mode::Blackhole);
    let before = logged("no answer to the handshake").len();
    proxy.reset();
    eventually(DEADLINE, "the handshake times out", || {
        logged("no answer to the handshake").len() > before
    })
    .await;
    let lines = logged("no answer to the handshake");
    assert!(!lines[before].contains("rediss://"), "{lines:?}");
}
