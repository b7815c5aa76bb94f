//! What a call costs, in allocations, commands and round trips. The times are in the benchmarks.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::allocator::{Counted, allocations, live_bytes};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually};
use std::assert_matches;
use std::time::Duration;

#[global_allocator]
static HEAP: Counted = Counted;

const TTL: Duration = Duration::from_mins(1);

#[distributed_lock(key = "order:{id}", ttl = "60s", manager = locks)]
async fn pay(locks: &LockManager, id: u32) -> Result<(), LockError> {
    Ok(())
}

fn calls(server: &RedisServer, command: &str) -> u64 {
    server.command_stats().get(command).copied().unwrap_or(0)
}

/// In the thread of the caller. The first calls also create buffers, so this takes the median.
#[tokio::test]
async fn a_call_on_five_nodes_allocates_thirteen_times() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let mut counts = Vec::new();
    for _ in 0..51 {
        let before = allocations();
        pay(&locks, 17).await.expect("free");
        counts.push(allocations() - before);
    }
    counts.sort_unstable();
    assert_eq!(counts[25], 13, "{counts:?}");
}

#[tokio::test]
async fn after_a_busy_call_the_next_ones_send_all_commands_at_once() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let server = &fleet.servers()[0];
    super::occupy(fleet.servers(), "k");
    let busy = async |fenced| {
        let request = locks.lock("k").ttl(TTL).fenced(fenced);
        request.acquire().await.expect_err("busy")
    };
    // These also load the scripts.
    busy(false).await;
    busy(true).await;
    for fenced in [false, true] {
        server.reset_command_stats();
        let error = busy(fenced).await;
        assert!(
            error.retry_after().is_some_and(|left| left > 5 * TTL),
            "{error}"
        );
        assert_eq!(calls(server, "pttl"), 1);
    }
    server.command::<()>(&["PERSIST", "k"]);
    assert_matches!(
        busy(false).await,
        LockError::Busy {
            never_expires: true,
            ..
        }
    );

    server.reset_command_stats();
    fleet.proxies()[0].set(Mode::Delay {
        requests: Duration::ZERO,
        answers: TTL,
    });
    tokio::select! {
        biased;
        () = eventually(DEADLINE, "PTTL arrives before any answer", || calls(server, "pttl") == 1) => {}
        error = busy(false) => panic!("PTTL was not sent with the lock: {error}"),
    }
}

/// The answer to `PTTL` is a number, and so is the grant of a fenced lock.
#[tokio::test]
async fn a_late_remaining_time_is_not_the_answer_of_the_next_call() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let server = &fleet.servers()[0];
    super::occupy(fleet.servers(), "k");
    let call = || locks.lock("k").ttl(TTL).fenced(true).acquire();
    assert!(call().await.expect_err("held").is_busy());
    server.pause();
    assert!(call().await.expect_err("paused").is_outage());
    let (next, ()) = tokio::join!(call(), async { server.resume() });
    assert!(next.expect_err("held").is_busy());
}

#[tokio::test]
async fn free_locks_soon_cost_no_more_than_before_a_busy_call() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    super::occupy(fleet.servers(), "order:0");
    pay(&locks, 0).await.expect_err("busy");
    fleet.servers()[0].reset_command_stats();
    for id in 1..100 {
        pay(&locks, id).await.expect("free");
    }
    assert_eq!(calls(&fleet.servers()[0], "pttl"), 64);
}

/// Runs a job, and skips it while the last node is paused. Returns how many scripts that node got for the skip.
async fn scripts_of_a_late_node(has_record: bool) -> u64 {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let late = &fleet.servers()[2];
    let job = || locks.lock("job").ttl(TTL).tick(1_u64).run(|_| async {});
    // A node learns the script from a request that it answers before the majority.
    fleet.servers()[0].pause();
    job().await.expect("the first run");
    fleet.servers()[0].resume();
    eventually(DEADLINE, "all have the record", || {
        fleet.nodes_with("{job}:lock-record") == 3
    })
    .await;
    crate::jobs::recent_runs::wait_for_success(late).await;
    if !has_record {
        late.command::<()>(&["DEL", "{job}:lock-record"]);
    }
    late.reset_command_stats();
    late.pause();
    let skipped = job().await;
    late.resume();
    assert_matches!(skipped, Err(LockError::AlreadyDone { .. }));
    assert_eq!(locks.shutdown(DEADLINE).await.left, 0);
    assert_eq!(fleet.nodes_with("job"), 0);
    calls(late, "evalsha") + calls(late, "eval")
}

#[tokio::test]
async fn a_job_that_skips_sends_no_release() {
    assert_eq!(scripts_of_a_late_node(true).await, 1);
}

#[tokio::test]
async fn a_late_node_that_grants_the_lock_gets_a_release() {
    assert_eq!(scripts_of_a_late_node(false).await, 2);
}

/// With the future of the call itself, and its entry in the queue.
#[tokio::test]
async fn a_waiting_call_takes_less_than_2000_bytes() {
    #[distributed_lock(key = "k", ttl = "60s", wait = "1m", manager = locks)]
    async fn wait(locks: &LockManager) -> Result<(), LockError> {
        Ok(())
    }
    let locks = LockManager::in_memory();
    let _held = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let mut calls = Vec::with_capacity(1000);
    lock_tests::require_own_process();
    let before = live_bytes();
    for _ in 0..1000 {
        let mut call = Box::pin(tokio::task::unconstrained(wait(&locks)));
        assert!(futures_util::poll!(&mut call).is_pending());
        calls.push(call);
    }
    let each = (live_bytes() - before) / calls.len();
    println!("{each} bytes for each call");
    assert!(each < 2000, "{each}");
}
