//! A server whose memory is full grants no new locks. Everything that has begun can still end.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_mins(1);

fn fill(server: &RedisServer) {
    server.set_config("maxmemory", "1");
}

async fn one_server() -> (Fleet, LockManager) {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    (fleet, locks)
}

#[tokio::test]
async fn a_lock_is_renewed_taken_again_and_released() {
    for fenced in [false, true] {
        let (fleet, locks) = one_server().await;
        let server = &fleet.servers()[0];
        let lease = locks
            .lock("k")
            .ttl(TTL)
            .fenced(fenced)
            .acquire()
            .await
            .unwrap();
        fill(server);
        let _: u64 = server.command(&["PEXPIRE", "k", "20000"]);
        lease.extend().await.expect("the lock is ours");
        assert!(server.pttl("k") > 20_000);
        let _: u64 = server.command(&["DEL", "k", "{k}:fence"]);
        lease.extend().await.expect("the lock is free");
        assert!(server.pttl("k") > 20_000);
        assert_eq!(server.exists("{k}:fence"), fenced);
        lease.release().await.unwrap();
        assert!(!server.exists("k"));
    }
}

#[tokio::test]
async fn a_job_leaves_its_record_and_an_operator_clears_it() {
    let (fleet, locks) = one_server().await;
    let server = &fleet.servers()[0];
    let job = || locks.lock("k").ttl(TTL).tick(1);
    job().run(|_| async { fill(server) }).await.unwrap();
    assert!(!server.exists("k"));
    assert!(job().run(|_| async {}).await.unwrap_err().is_already_done());
    locks.clear_last_run("k").await.unwrap();
    assert_eq!(locks.inspect("k").await.unwrap().last_run, None);
}

#[tokio::test]
async fn an_operator_takes_a_lock() {
    let (fleet, locks) = one_server().await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.unwrap();
    fill(&fleet.servers()[0]);
    assert!(locks.force_release("k").await.unwrap().is_complete());
    assert!(lease.extend().await.is_err() && lease.is_lost());
}

/// The waiter watches one node. There, the lock looks free.
#[tokio::test]
async fn a_waiter_pauses_if_the_watched_node_is_free_and_refuses_writes() {
    let fleet = Fleet::start(3);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let _held = holder.lock("k").ttl(TTL).acquire().await.unwrap();
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;
    for server in fleet.servers() {
        let owner = server.get("k").unwrap();
        let _: u64 = server.command(&["DEL", "k"]);
        fill(server);
        server.reset_command_stats();
        let began = Instant::now();
        let call = waiter.lock("k").ttl(TTL).wait(Duration::from_secs(1));
        assert!(call.acquire().await.unwrap_err().is_busy());
        let looks = server.command_stats().get("pttl").copied().unwrap_or(0);
        assert!(looks < 60, "{looks} looks in {:?}", began.elapsed());
        server.set_config("maxmemory", "0");
        let _: String = server.command(&["SET", "k", &owner, "PX", "60000"]);
    }
}
