//! The two ways from one node to three keep the last run of a job and a stored result.

use super::{finish_copying, process_with_max_ttl, start, start_with};
use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet, RedisServer};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(6);
const DAY: Duration = Duration::from_hours(24);

/// Calls a job and a payment, and returns whether each of them ran.
async fn runs(locks: &LockManager, name: &str) -> (bool, bool) {
    let lock = |kind| locks.lock(format!("{kind}:{name}")).ttl(TTL).wait(DEADLINE);
    let job = lock("job").every(DAY).run(|_| async {}).await;
    assert!(job.as_ref().err().is_none_or(LockError::is_already_done));
    let receipt = fastrand::u64(..);
    let payment = lock("pay").remember(DAY);
    let stored = payment.run(move |_| async move { Ok::<_, LockError>(receipt) });
    (job.is_ok(), stored.await.unwrap().unwrap().value == receipt)
}

#[tokio::test]
async fn what_two_nodes_have_stored_survives_the_step_to_three() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let one = start_with(&fleet, &[0]).await;
    for name in ["before", "only on the first node"] {
        assert_eq!(runs(&one, name).await, (true, true));
    }
    let two = start_with(&fleet, &[0, 1]).await;
    assert_eq!(runs(&two, "before").await, (false, false));
    assert_eq!(runs(&two, "during the wait").await, (true, true));
    assert_eq!(runs(&one, "during the wait").await, (false, false));

    // The new nodes form a majority without the first one, as they do whenever they respond before it.
    fleet.servers()[0].kill();
    let three = start_with(&fleet, &[0, 1, 2]).await;
    assert_eq!(runs(&three, "during the wait").await, (false, false));
    assert_eq!(runs(&three, "only on the first node").await, (true, true));
}

#[tokio::test]
async fn copies_of_the_first_node_keep_what_it_has_stored() {
    let first = RedisServer::start();
    let one = start(process_with_max_ttl([&first], TTL)).await;
    assert_eq!(runs(&one, "before").await, (true, true));
    one.shutdown(DEADLINE).await;

    let copies = [(); 2].map(|()| RedisServer::options().replica_of(&first).start());
    finish_copying(&copies).await;
    first.kill();
    let three = start(process_with_max_ttl(
        [&first].into_iter().chain(&copies),
        TTL,
    ))
    .await;
    assert_eq!(runs(&three, "before").await, (false, false));
}
