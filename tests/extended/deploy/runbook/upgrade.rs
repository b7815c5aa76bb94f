//! An upgrade of Redis, one node after the other. The new version uses the files of the old one.

use super::{process_with_max_ttl, start};
use lock_runtime::LockManager;
use lock_tests::fleet::voting_incarnation;
use lock_tests::version::installed;
use lock_tests::{DEADLINE, Fleet, Recorder, RedisServer, eventually};
use std::time::Duration;
use tokio::sync::oneshot;

const MAX_TTL: Duration = Duration::from_secs(3);

fn run_id(server: &RedisServer) -> Option<String> {
    let info: redis::InfoDict = server.command(&["INFO", "server"]);
    info.get("run_id")
}

async fn start_process(fleet: &Fleet) -> LockManager {
    start(process_with_max_ttl(fleet.servers(), MAX_TTL)).await
}

/// A job holds the lock during the whole upgrade, and another process waits for it.
#[tokio::test]
async fn a_held_lock_survives_an_upgrade_of_all_nodes() {
    let old = installed("6.2");
    let options = || {
        let options = RedisServer::options().append_only("everysec");
        options.binary(&old)
    };
    let fleet = Fleet::of([options(), options(), options()]);
    fleet.bootstrap().await;
    let (first, second) = (start_process(&fleet).await, start_process(&fleet).await);
    let record = Recorder::new();
    let (started, start) = oneshot::channel();
    let (finish, finished) = oneshot::channel::<()>();
    let job = {
        let record = record.clone();
        let request = first.lock("k").ttl(MAX_TTL).fenced(true);
        tokio::spawn(request.run(|_| async move {
            let inside = record.enter("k", "job");
            started.send(()).expect("the test is waiting");
            finished.await.expect("the test lets the job finish");
            inside.step("finished");
        }))
    };
    start.await.expect("the lock is free");
    let rival = {
        let record = record.clone();
        let request = second.lock("k").ttl(MAX_TTL).fenced(true).wait_forever();
        tokio::spawn(request.run(|_| async move { drop(record.enter("k", "rival")) }))
    };
    for (server, version) in fleet.servers().iter().zip(["7.4", "8.8", "8.8"]) {
        eventually(DEADLINE, "all nodes have the lock", || {
            fleet.nodes_with("k") == 3
        })
        .await;
        server.upgrade(&installed(version)).await;
        assert!(
            server.exists("{k}:fence"),
            "{version} did not load the data"
        );
        eventually(DEADLINE, "the vote of the node counts again", || {
            assert!(!job.is_finished(), "the job was stopped\n{record}");
            voting_incarnation(server) == run_id(server)
        })
        .await;
    }
    assert_eq!(record.holders("k"), ["job"]);
    finish.send(()).expect("the job is waiting");
    job.await
        .expect("the task does not panic")
        .expect("the lock was not lost");
    let rival = rival.await.expect("the task does not panic");
    rival.expect("the lock is free after the job");
    assert_eq!(record.assert_exclusive("k"), 2);
}
