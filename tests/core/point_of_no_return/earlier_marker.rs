//! Without a database, a result replaces an earlier call's in-doubt marker only if its body was told of that marker.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, servers::gateway::Gateway};
use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

#[derive(Clone, Copy)]
enum Body {
    LosesTheResponse,
    ReturnsEarly,
    FailsAtThePoint,
    LooksUpTheCharge,
}

#[distributed_lock(idempotency_key = "earlier:{id}", remember = "1h", request = (), ttl = "30s", wait = "30s", lease = lease)]
async fn charge(id: u8, body: Body) -> anyhow::Result<String> {
    if matches!(body, Body::ReturnsEarly) {
        return Ok("not charged".into());
    }
    if matches!(body, Body::FailsAtThePoint) {
        lease.nothing_happened().await?;
    }
    match (lease.point_of_no_return().await, body) {
        (Err(LockError::InvalidCall { .. }), Body::FailsAtThePoint) => Ok("not charged".into()),
        (Err(LockError::InDoubt { .. }), Body::LooksUpTheCharge) => Ok("charged".into()),
        (passed, _) => anyhow::bail!("no response after {passed:?}"),
    }
}

#[tokio::test]
async fn an_early_return_keeps_the_marker_and_a_lookup_replaces_it() {
    let fleet = Fleet::start(3);
    for locks in [LockManager::in_memory(), fleet.patient_manager().await] {
        let call = |id, body| locks.scope(charge(id, body));
        call(1, Body::LosesTheResponse).await.unwrap_err();

        for body in [Body::ReturnsEarly, Body::FailsAtThePoint].repeat(2) {
            let error = call(1, body).await.unwrap_err().downcast();
            assert_matches!(error, Ok(LockError::InDoubt { .. }));
        }
        let builder = locks.lock("earlier:1").wait(DEADLINE).remember(DEADLINE);
        let error = builder
            .run(|_| async { Ok::<_, ()>(()) })
            .await
            .unwrap_err();
        assert_matches!(error, LockError::InDoubt { .. });

        assert_eq!(call(1, Body::LooksUpTheCharge).await.unwrap(), "charged");
        assert_eq!(call(1, Body::ReturnsEarly).await.unwrap(), "charged");
        assert_eq!(call(2, Body::ReturnsEarly).await.unwrap(), "not charged");
    }
    // Looking for a marker has written none.
    assert_eq!(fleet.nodes_with("{earlier:2}:lock-doubt"), 0);
}

#[tokio::test]
async fn only_a_function_with_a_lease_looks_for_a_marker_and_it_does_not_run_if_that_fails() {
    static HAS_RUN: AtomicBool = AtomicBool::new(false);

    #[distributed_lock(idempotency_key = "looks:{id}", remember = "1h", request = (), ttl = "30s", lease = _lease)]
    async fn with_lease(id: u8) -> Result<(), LockError> {
        HAS_RUN.store(true, SeqCst);
        Ok(())
    }
    #[distributed_lock(idempotency_key = "blind:{id}", remember = "1h", request = (), ttl = "30s")]
    async fn without_lease(id: u8) -> Result<(), LockError> {
        Ok(())
    }

    lock_tests::logs::capture();
    let fleet = Fleet::start(1);
    let gateway = Gateway::start(&fleet.servers()[0], |command, forward| {
        if command.iter().any(|word| word.ends_with(":lock-doubt")) {
            "-ERR injected\r\n".to_owned()
        } else {
            forward()
        }
    });
    let locks = lock_tests::patient_builder()
        .node(gateway.url())
        .build()
        .unwrap();
    lock_tests::ready(&locks).await;

    locks.scope(without_lease(1)).await.unwrap();
    let error = locks.scope(with_lease(1)).await.unwrap_err();
    assert!(error.is_outage() && !HAS_RUN.load(SeqCst), "{error}");
    assert!(lock_tests::logs::captured().contains("ERROR message=lock not acquired"));
}
