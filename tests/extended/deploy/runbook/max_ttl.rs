//! A change of `max_ttl`, one process after the other.

use super::{acquire_in_time, occupy, process_with_max_ttl, start, time_without_vote, vacate};
use lock_tests::fleet::MARKER;
use lock_tests::{DEADLINE, Disk, Fleet, eventually, eventually_async};
use std::time::Duration;

const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_mins(1);

/// After a restart, a node does not vote for `max_ttl`, and each process uses its own `max_ttl` for this.
/// So a process with a short one counts the vote too early.
#[tokio::test]
async fn a_process_with_a_shorter_max_ttl_counts_a_restarted_node_too_early() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let process = |max_ttl| start(process_with_max_ttl(fleet.servers(), max_ttl));
    let holder = process(LONG).await;
    let (c, d_and_e) = (&fleet.servers()[2], &fleet.servers()[3..]);
    occupy(d_and_e, "k");
    let request = holder.lock("k").ttl(LONG).extend(false);
    let lease = request.acquire().await.expect("free on A, B and C");
    c.restart(Disk::Lose).await;
    vacate(d_and_e, "k").await;

    let rival = process(LONG).await;
    eventually_async(DEADLINE, "C answers without a vote", || async {
        let error = rival.lock("k").ttl(LONG).acquire().await;
        let error = error.expect_err("the vote of C does not count");
        let remaining = time_without_vote(&error, &c.name());
        remaining
            .filter(|remaining| *remaining > LONG / 2)
            .ok_or(error)
    })
    .await;

    let short = process(SHORT).await;
    let second = acquire_in_time(&short, "k", SHORT).await;
    assert!(!lease.is_lost(), "the first holder lost the lock");
    second.release().await.expect("the lock is released");
    eventually(DEADLINE, "C has stored that it votes", || c.exists(MARKER)).await;
    let later = process(LONG).await;
    let error = later.lock("k").ttl(LONG).acquire().await;
    let error = error.expect_err("the vote of C does not count");
    let remaining = time_without_vote(&error, &c.name());
    assert!(
        remaining.is_some_and(|remaining| remaining > LONG / 2),
        "{error}"
    );
    assert!(!lease.is_lost(), "the first holder lost the lock");
}
