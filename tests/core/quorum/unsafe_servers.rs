//! A manager warns about a server that can evict its keys.

use lock_runtime::LockManager;
use lock_tests::servers::gateway::Gateway;
use lock_tests::{DEADLINE, Disk, RedisServer, cycle, eventually, logs, patient_builder, ready};

fn server(maxmemory: &str, policy: &str) -> RedisServer {
    let options = RedisServer::options().argument("--maxmemory", maxmemory);
    options.argument("--maxmemory-policy", policy).start()
}

async fn connect(url: String) -> LockManager {
    let locks = patient_builder().node(url).build().unwrap();
    ready(&locks).await;
    cycle(&locks, "k", DEADLINE).await;
    locks
}

/// Returns the eviction warnings after this many connections. A handshake logs its warnings before its success.
async fn warnings_after(connections: usize) -> Vec<String> {
    eventually(DEADLINE, "the connections are logged", || {
        let log = logs::captured();
        log.matches("message=connected").count() + log.matches("lock node is back").count()
            >= connections
    })
    .await;
    let log = logs::captured();
    log.lines()
        .filter(|line| line.contains("evicts keys"))
        .map(str::to_owned)
        .collect()
}

#[tokio::test]
async fn each_manager_warns_once_even_if_it_reconnects() {
    logs::capture();
    let server = server("64mb", "volatile-lru");
    let _first = connect(server.url()).await;
    server.restart(Disk::Lose).await;
    let warnings = warnings_after(2).await;
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    for part in [
        "WARN",
        &server.name(),
        "volatile-lru",
        "commits once",
        "separate Redis",
        "noeviction",
    ] {
        assert!(warnings[0].contains(part), "{part}: {warnings:?}");
    }
    let _second = connect(server.url()).await;
    assert_eq!(warnings_after(3).await.len(), 2);
}

#[tokio::test]
async fn a_policy_that_evicts_is_reported_if_the_limit_is_hidden() {
    logs::capture();
    let cache = server("64mb", "allkeys-lru");
    let gateway = Gateway::hiding(&cache, &["maxmemory"]);
    let _locks = connect(gateway.url()).await;
    assert_eq!(warnings_after(1).await.len(), 1);
}

#[tokio::test]
async fn there_is_no_warning_without_a_limit_or_a_policy_that_evicts() {
    logs::capture();
    let cache = server("64mb", "allkeys-lru");
    let safe = [server("0", "allkeys-lru"), server("64mb", "noeviction")];
    let hidden = [Gateway::hiding(&cache, &["maxmemory_policy"])];
    let mut managers = Vec::new();
    for url in safe
        .iter()
        .map(RedisServer::url)
        .chain(hidden.iter().map(Gateway::url))
    {
        managers.push(connect(url).await);
    }
    assert_eq!(warnings_after(managers.len()).await, [""; 0]);
}

#[tokio::test]
async fn a_restart_is_detected_if_the_server_rejects_info_memory() {
    for rejection in ["-NOPERM no permission\r\n", "-ERR unsupported section\r\n"] {
        let fleet = lock_tests::Fleet::start(3);
        fleet.bootstrap().await;
        let restarted = &fleet.servers()[0];
        restarted.restart(Disk::Lose).await;
        let gateway = Gateway::start(restarted, move |command, forward| {
            if command == ["INFO", "memory"] {
                rejection.to_owned()
            } else {
                forward()
            }
        });
        let mut urls = fleet.urls();
        urls[0] = gateway.url();
        fleet.servers()[1].kill();
        let locks = patient_builder().nodes(&urls.join(",")).build().unwrap();
        let name = gateway.url().replace("redis://", "");
        lock_tests::eventually_async(DEADLINE, "the restarted server abstains", || async {
            let error = locks.lock("k").acquire().await.unwrap_err();
            super::abstention(&error, &name).is_some()
        })
        .await;
    }
}
