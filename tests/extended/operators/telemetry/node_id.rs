//! The gauge `lock_node_id`, which shows where a process keeps its locks.

use crate::operators::telemetry::metrics_recorder::{self, gauge};
use lock_tests::servers::gateway::Gateway;
use lock_tests::{DEADLINE, Disk, Fleet, RedisServer, cycle, eventually, logs};
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// Waits until `lock_node_id` has a value that `is_expected` accepts, and returns it.
async fn wait_for_id(node: &str, prefix: &str, db: &str, is_expected: impl Fn(i64) -> bool) -> i64 {
    let labels = [("lock_node", node), ("prefix", prefix), ("db", db)];
    eventually(3 * DEADLINE, "the node has the expected id", || {
        let id = gauge("lock_node_id", &labels)?.to_string().parse().ok();
        id.filter(|id| is_expected(*id))
    })
    .await
}

#[tokio::test]
async fn the_id_depends_on_the_server_process_the_database_and_the_prefix_but_not_on_the_name() {
    metrics_recorder::install();
    let fleet = Fleet::of([RedisServer::options()]).behind_proxies();
    let (server, alias) = (fleet.servers()[0].name(), fleet.proxies()[0].name());
    let (mut managers, mut ids) = (Vec::new(), Vec::new());
    for (node, prefix, db) in [
        (&server, "", "0"),
        (&alias, "", "0"),
        (&server, "shop:", "0"),
        (&server, "", "1"),
    ] {
        let builder = lock_tests::patient_builder().node(format!("redis://{node}/{db}"));
        managers.push(builder.prefix(prefix).build().unwrap());
        ids.push(wait_for_id(node, prefix, db, |id| id > 0).await);
    }
    assert_eq!(ids[0], ids[1]);
    assert!(ids[0] != ids[2] && ids[0] != ids[3], "{ids:?}");

    fleet.servers()[0].kill();
    wait_for_id(&server, "", "0", |id| id == 0).await;
    fleet.servers()[0].restart(Disk::Lose).await;
    wait_for_id(&server, "", "0", |id| id > 0 && id != ids[0]).await;
    drop(managers);
    wait_for_id(&server, "", "0", |id| id == -1).await;
}

#[tokio::test]
async fn an_idle_process_follows_an_address_that_moves_to_a_promoted_server() {
    metrics_recorder::install();
    let fleet = Fleet::of([RedisServer::options()]).behind_proxies();
    let (address, promoted) = (&fleet.proxies()[0], RedisServer::start());
    let _idle = fleet.patient_manager().await;
    let before = wait_for_id(&address.name(), "", "0", |id| id > 0).await;

    let port = promoted.port().to_string();
    fleet.servers()[0].command::<()>(&["REPLICAOF", "127.0.0.1", &port]);
    // Moving the address resets its connections, so first check that the process leaves the old server by itself.
    wait_for_id(&address.name(), "", "0", |id| id == 0).await;

    address.forward_to(promoted.address());
    wait_for_id(&address.name(), "", "0", |id| id > 0 && id != before).await;
}

/// Connects through a proxy that later sends `response` for `INFO`. Checks that the connection survives two probes, and
/// whether the id has changed.
async fn assert_stays_connected(response: String, id_changes: bool) {
    metrics_recorder::install();
    logs::capture();
    let server = RedisServer::start();
    let replacement = Arc::new(Mutex::new(None));
    let (count, mut replaced) = watch::channel(0);
    let shared = Arc::clone(&replacement);
    let gateway = Gateway::start(&server, move |command, forward| {
        let response = shared.lock().unwrap().clone();
        match response {
            Some(response) if command[0] == "INFO" => {
                count.send_modify(|count| *count += 1);
                response
            }
            _ => forward(),
        }
    });
    let builder = lock_tests::patient_builder().node(gateway.url());
    let locks = builder.build().unwrap();
    let node = gateway.url().replace("redis://", "");
    let before = wait_for_id(&node, "", "0", |id| id > 0).await;

    *replacement.lock().unwrap() = Some(response);
    let probed = tokio::time::timeout(3 * DEADLINE, replaced.wait_for(|count| *count >= 4));
    drop(probed.await.expect("the server is probed twice"));

    wait_for_id(&node, "", "0", |id| id > 0 && (id != before) == id_changes).await;
    cycle(&locks, "k", DEADLINE).await;
    let log = logs::captured();
    assert!(!log.contains("lock node lost"), "{log}");
}

fn info_of_another_server(role: &str) -> String {
    let info = format!("run_id:another\r\nrole:{role}\r\n");
    format!("${}\r\n{info}\r\n", info.len())
}

#[tokio::test]
async fn a_failover_behind_a_proxy_only_updates_the_id() {
    assert_stays_connected(info_of_another_server("master"), true).await;
}

#[tokio::test]
async fn a_proxy_that_sends_info_to_a_replica_keeps_working() {
    assert_stays_connected(info_of_another_server("slave"), false).await;
}

#[tokio::test]
async fn a_server_that_starts_to_reject_info_keeps_working() {
    assert_stays_connected("-NOPERM no permission for 'info'\r\n".into(), false).await;
}
