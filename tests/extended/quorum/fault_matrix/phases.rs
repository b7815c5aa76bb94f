//! Starts a fault while a manager acquires, holds, awaits or releases a lock, and returns the result.

use crate::quorum::fault_matrix::break_node::{BrokenNode, ONE_MINUTE_IN_MS, OTHER_CLIENT};
use crate::quorum::fault_matrix::fault::{MAX_TTL, Outcome, TTL, WAIT};
use crate::quorum::fault_matrix::test_case::{TestCase, release_other_client};
use lock_runtime::{Lease, LockError, LockManager, NodeVote, ReleaseError};
use lock_tests::{DEADLINE, Proxy, eventually};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

pub(crate) struct PhaseResult {
    pub(crate) outcome: Outcome,
    /// Counted from the start of the fault, or from the moment when the phase was expected to end.
    pub(crate) took: Duration,
    /// The error, as `Display` and as `Debug`.
    pub(crate) text: String,
    pub(crate) votes: Vec<NodeVote>,
}

/// The result, the tested manager, and the nodes to repair.
pub(crate) type Finished<'a> = (PhaseResult, LockManager, Vec<BrokenNode<'a>>);

impl PhaseResult {
    fn of<T>(result: &Result<T, LockError>, took: Duration) -> Self {
        let Err(error) = result else {
            return Self::works(took);
        };
        let outcome = match error {
            LockError::NoQuorum { .. } => Outcome::NoQuorum,
            LockError::Busy { .. } => Outcome::Busy,
            LockError::Lost { reason, .. } if reason.starts_with("it expired before") => {
                Outcome::Expired
            }
            LockError::Lost { reason, .. } if reason.starts_with("another client") => {
                Outcome::Taken
            }
            other => panic!("unexpected error: {other}"),
        };
        Self {
            outcome,
            took,
            text: format!("{error}\n{error:?}"),
            votes: error.votes().to_vec(),
        }
    }

    fn of_release(result: &Result<(), ReleaseError>, took: Duration) -> Self {
        let Err(error) = result else {
            return Self::works(took);
        };
        let (outcome, votes) = match error {
            ReleaseError::Unreachable { votes, .. } => (Outcome::Unreachable, votes.clone()),
            ReleaseError::NotOwner { votes, .. } => (Outcome::NotOwner, votes.clone()),
            other => panic!("unexpected error: {other}"),
        };
        Self {
            outcome,
            took,
            text: format!("{error}\n{error:?}"),
            votes,
        }
    }

    fn works(took: Duration) -> Self {
        Self {
            outcome: Outcome::Works,
            took,
            text: String::new(),
            votes: Vec::new(),
        }
    }
}

pub(crate) async fn connecting<'a>(case: &TestCase<'a>) -> Finished<'a> {
    let broken_nodes = case.break_nodes().await;
    let started = Instant::now();
    let manager = case.build_manager();
    let result = acquire(case, &manager, started).await;
    (result, manager, broken_nodes)
}

pub(crate) async fn acquiring<'a>(case: &TestCase<'a>) -> Finished<'a> {
    let manager = connected_manager(case).await;
    let broken_nodes = case.break_nodes().await;
    case.wait_for_restart(&manager).await;
    let result = acquire(case, &manager, Instant::now()).await;
    (result, manager, broken_nodes)
}

async fn acquire(case: &TestCase<'_>, manager: &LockManager, started: Instant) -> PhaseResult {
    let acquired = case.request(manager).ttl(MAX_TTL).acquire().await;
    let result = PhaseResult::of(&acquired, started.elapsed());
    extend_and_release(case, acquired).await;
    result
}

/// If only a minority is faulty, a lease must work as usual.
async fn extend_and_release(case: &TestCase<'_>, acquired: Result<Lease, LockError>) {
    if let (Ok(lease), true) = (acquired, case.is_minority()) {
        let extended = lease.extend().await;
        extended.unwrap_or_else(|error| panic!("{case}: extend failed: {error}"));
        let released = lease.release().await;
        released.unwrap_or_else(|error| panic!("{case}: release failed: {error}"));
    }
}

pub(crate) async fn holding<'a>(case: &TestCase<'a>) -> Finished<'a> {
    let manager = match manager_with_quorum(case).await {
        Ok(manager) => manager,
        Err(not_started) => return not_started,
    };
    let (send_lease, lease) = oneshot::channel();
    let (finish, finished) = oneshot::channel::<()>();
    // A late renewal needs more time than the short TTL leaves on a busy machine.
    let survives_fault = case.expected() == Outcome::Works && !case.is_minority();
    let ttl = if survives_fault { MAX_TTL } else { TTL };
    let request = case.request(&manager).ttl(ttl).wait(DEADLINE);
    let requested = Instant::now();
    let mut call = tokio::spawn(request.run(|lease| async move {
        send_lease
            .send(Arc::clone(&lease))
            .expect("the test has ended");
        let check_lease = async {
            loop {
                let lost = lease.is_lost();
                tokio::time::sleep(Duration::from_millis(5)).await;
                // The lease may end during the sleep. If it was lost before the sleep, the function should have stopped
                // there.
                assert!(!lost, "the function continued after its lease was lost");
            }
        };
        tokio::select! {
            () = check_lease => {}
            _ = finished => {}
        }
    }));
    let lease = lease.await.expect("acquire failed");
    wait_until_on_all_nodes(case).await;
    let broken_nodes = case.break_nodes().await;
    if survives_fault && case.expects_report() && requested.elapsed() > ttl / 4 {
        delete_until_counted(case, &manager).await;
    }
    let started = Instant::now();
    // Only a renewal that was sent after the fault can make the lease last until then. The library subtracts the clock
    // drift.
    let renewed_expiry = started + (ttl * 99 / 100).saturating_sub(Duration::from_millis(2));
    let stopped = loop {
        if Instant::now() + lease.remaining() >= renewed_expiry && !lease.is_lost() {
            break None;
        }
        tokio::select! {
            result = &mut call => break Some(result),
            () = tokio::time::sleep(Duration::from_millis(5)) => {}
        }
    };
    let took = started.elapsed();
    drop(lease);
    let result = if let Some(returned) = stopped {
        PhaseResult::of(&returned.expect("the function panicked"), took)
    } else {
        finish.send(()).expect("the function has ended");
        let returned = call.await.expect("the function panicked");
        returned.unwrap_or_else(|error| panic!("{case}: {error}"));
        PhaseResult::works(took)
    };
    let lost = u64::from(result.outcome != Outcome::Works || case.expects_report());
    eventually(DEADLINE, &format!("{case}: {lost} losses"), || {
        manager.stats().lost == lost
    })
    .await;
    (result, manager, broken_nodes)
}

/// On a busy machine, a renewal can restore the lock on one node before the fault has reached the next.
async fn delete_until_counted(case: &TestCase<'_>, manager: &LockManager) {
    eventually(DEADLINE, "a renewal finds the lock deleted", || {
        for server in case.faulty_servers() {
            server.command::<()>(&["DEL", &case.key()]);
        }
        manager.stats().lost > 0
    })
    .await;
}

/// Another client holds the lock. It releases the lock only if the manager is expected to get it.
pub(crate) async fn waiting<'a>(case: &TestCase<'a>) -> Finished<'a> {
    let manager = connected_manager(case).await;
    let (fleet, key) = (case.fleet, case.key());
    for server in fleet.servers() {
        let _: String = server.command(&["SET", &key, OTHER_CLIENT, "PX", ONE_MINUTE_IN_MS]);
    }
    let expects_lock = case.expected() == Outcome::Works;
    let wait = if expects_lock { DEADLINE } else { WAIT };
    let bytes_sent = || fleet.proxies().iter().map(Proxy::bytes_to_server);
    let bytes_before: Vec<_> = bytes_sent().collect();
    let started = Instant::now();
    let waiter = tokio::spawn(case.request(&manager).ttl(MAX_TTL).wait(wait).acquire());
    eventually(DEADLINE, "every node has received a request", || {
        let pairs = bytes_sent().zip(&bytes_before);
        pairs.filter(|(now, before)| now > before).count() >= case.usable_nodes()
    })
    .await;
    let broken_nodes = case.break_nodes().await;
    if case.is_minority() {
        assert!(
            !waiter.is_finished(),
            "{case}: the request ended while another client held the lock"
        );
    }
    let expected_end = if expects_lock {
        let servers = if case.is_minority() {
            case.healthy_servers()
        } else {
            fleet.servers()
        };
        for server in servers {
            release_other_client(server, &key);
        }
        Instant::now()
    } else {
        started + wait
    };
    let acquired = waiter.await.expect("the request panicked");
    let result = PhaseResult::of(&acquired, expected_end.elapsed());
    assert!(
        expects_lock || started.elapsed() >= wait,
        "{case}: the request ended before its wait was over"
    );
    extend_and_release(case, acquired).await;
    (result, manager, broken_nodes)
}

pub(crate) async fn releasing<'a>(case: &TestCase<'a>) -> Finished<'a> {
    let manager = match manager_with_quorum(case).await {
        Ok(manager) => manager,
        Err(not_started) => return not_started,
    };
    // Without renewals, the release is the first request after the fault.
    let request = case.request(&manager).ttl(MAX_TTL).extend(false);
    let lease = request.wait(DEADLINE).acquire().await;
    let lease = lease.unwrap_or_else(|error| panic!("{case}: acquire failed: {error}"));
    wait_until_on_all_nodes(case).await;
    let broken_nodes = case.break_nodes().await;
    case.wait_for_restart(&manager).await;
    let started = Instant::now();
    let released = lease.release().await;
    let result = PhaseResult::of_release(&released, started.elapsed());
    (result, manager, broken_nodes)
}

/// Returns a manager that is connected to every usable node, if these are a majority.
async fn connected_manager(case: &TestCase<'_>) -> LockManager {
    let manager = case.build_manager();
    if case.has_quorum_before_fault() {
        case.wait_until_all_nodes_are_used(&manager).await;
    }
    manager
}

/// If the URLs of a majority are wrong, the manager cannot acquire a lock. The phase then ends before it starts.
async fn manager_with_quorum<'a>(case: &TestCase<'a>) -> Result<LockManager, Finished<'a>> {
    let manager = connected_manager(case).await;
    if case.has_quorum_before_fault() {
        return Ok(manager);
    }
    let acquired = case.request(&manager).ttl(MAX_TTL).acquire().await;
    let mut result = PhaseResult::of(&acquired, Duration::ZERO);
    if result.outcome == Outcome::NoQuorum {
        result.outcome = Outcome::NotStarted;
    }
    Err((result, manager, Vec::new()))
}

async fn wait_until_on_all_nodes(case: &TestCase<'_>) {
    let key = case.key();
    eventually(DEADLINE, "every node has the lock", || {
        case.fleet.nodes_with(&key) == case.usable_nodes()
    })
    .await;
}
