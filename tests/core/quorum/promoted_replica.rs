//! After a failover, the name of a node leads to a promoted replica, which may lack some locks.
//!
//! The node has no vote until all these locks have expired.

use super::{acquire_after_abstentions, occupy};
use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually, patient_builder, ready};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_mins(1);

const MAX_TTL: Duration = Duration::from_secs(4);

fn manager(urls: impl IntoIterator<Item = String>) -> LockManager {
    let builder = LockManager::builder()
        .prefix("")
        .node_timeout(Duration::from_secs(1))
        .max_ttl(MAX_TTL);
    let builder = urls.into_iter().fold(builder, LockManagerBuilder::node);
    builder.build().expect("valid URLs")
}

/// Promotes the replica of the first node, and lets the name of that node lead to it.
///
/// Another client holds the lock `k` on the second node, so callers need the vote of the promoted replica. Returns the
/// time just before the promotion.
fn fail_over(fleet: &Fleet, replica: &RedisServer) -> Instant {
    occupy(&fleet.servers()[1..2], "k");
    let promoted = Instant::now();
    let _: () = replica.command(&["REPLICAOF", "NO", "ONE"]);
    fleet.servers()[0].kill();
    fleet.proxies()[0].forward_to(replica.address());
    promoted
}

#[tokio::test]
async fn a_promoted_replica_has_no_vote_until_all_leases_have_expired() {
    // The age of a server must also be known if the optional `HELLO` fails.
    let options = || RedisServer::options().without("HELLO");
    let fleet = Fleet::of([options(), options(), options()]).behind_proxies();
    fleet.bootstrap().await;
    let primary = &fleet.servers()[0];
    let replica = options().replica_of(primary).start();
    replica.follows(primary).await;
    // A server that has just started has no vote either, and this test is not about that rule.
    eventually(DEADLINE, "the replica is older than max_ttl", || {
        let info: redis::InfoDict = replica.command(&["INFO", "server"]);
        info.get::<u64>("uptime_in_seconds") > Some(MAX_TTL.as_secs() + 1)
    })
    .await;
    let locks = manager(fleet.urls());
    ready(&locks).await;
    let promoted = fail_over(&fleet, &replica);

    let first = fleet.proxies()[0].name();
    let (lease, abstentions) =
        acquire_after_abstentions(async || locks.clone(), &first, promoted, MAX_TTL).await;
    assert!(promoted.elapsed() > MAX_TTL, "{:?}", promoted.elapsed());
    lease.release().await.expect("released");
    assert!(
        abstentions.is_sorted_by(|one, next| one >= next),
        "{abstentions:?}"
    );

    // A single node votes at once, because there is no quorum to protect.
    let single = patient_builder().node(fleet.proxies()[0].url());
    let single = single.build().expect("a valid URL");
    ready(&single).await;
    let lease = single.lock("another").ttl(TTL).acquire().await;
    lease.expect("free").release().await.expect("released");
}

#[tokio::test]
async fn a_promoted_replica_votes_again_even_if_each_client_lives_only_briefly() {
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let primary = &fleet.servers()[0];
    let replica = RedisServer::options().replica_of(primary).start();
    replica.follows(primary).await;
    let promoted = fail_over(&fleet, &replica);
    let first = fleet.proxies()[0].name();
    let new_client = async || {
        let locks = manager(fleet.urls());
        ready(&locks).await;
        locks
    };
    let (lease, abstentions) =
        acquire_after_abstentions(new_client, &first, promoted, MAX_TTL).await;
    assert!(promoted.elapsed() > MAX_TTL, "{:?}", promoted.elapsed());
    lease.release().await.expect("released");
    assert!(
        abstentions.last() < Some(&MAX_TTL),
        "each client starts again: {abstentions:?}"
    );
}
