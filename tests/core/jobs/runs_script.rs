//! A write of the recent runs names its script by the hash, and sends the source only to a server that needs it.

use super::TTL;
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually};

const JOBS: usize = 200;

async fn fail_each_job(locks: &LockManager, server: &RedisServer) {
    let fail = async |job| {
        let job = locks.lock(format!("job:{job}")).ttl(TTL).tick(1);
        let failed = job.run(async |_| Err::<(), _>(())).await;
        failed.unwrap().unwrap_err();
    };
    futures_util::future::join_all((0..JOBS).map(fail)).await;

    eventually(DEADLINE, "each run is written", || {
        let mut runs = (0..JOBS).map(|job| server.get(&format!("{{job:{job}}}:lock-runs")));
        runs.all(|it| it.is_some_and(|it| it.contains("failed")))
    })
    .await;
}

#[tokio::test]
async fn the_writes_do_not_carry_the_script() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    server.set_config("slowlog-max-len", "100000");
    server.set_config("slowlog-log-slower-than", "0");
    fail_each_job(&locks, server).await;

    let commands: Vec<(u64, u64, u64, Vec<String>, String, String)> =
        server.command(&["SLOWLOG", "GET", "100000"]);
    let scripts = commands.iter().filter(|it| it.3[0].starts_with("EVAL"));
    let writes = scripts.filter(|it| it.3[3].ends_with(":lock-runs"));
    let names: Vec<_> = writes.map(|it| &*it.3[0]).collect();
    assert_eq!(names, ["EVALSHA"; 2 * JOBS]);
}

#[tokio::test]
async fn a_server_that_has_lost_its_scripts_loses_no_write() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let failed = locks.lock("job").ttl(TTL).tick(1).run(async |_| {
        let has_start = || server.exists("{job}:lock-runs");
        eventually(DEADLINE, "the start is written", has_start).await;
        server.command::<()>(&["SCRIPT", "FLUSH"]);
        Err::<(), _>(())
    });
    failed.await.unwrap().unwrap_err();
    locks.shutdown(DEADLINE).await;

    let runs = server.get("{job}:lock-runs").unwrap();
    assert!(runs.contains("failed"), "{runs}");
}

#[tokio::test]
async fn a_server_that_forbids_loading_scripts_loses_no_write() {
    let fleet = Fleet::of([RedisServer::options().without("SCRIPT").without("EVALSHA")]);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    fail_each_job(&locks, server).await;
}
