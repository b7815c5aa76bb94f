//! A call from before `database` was added can have left its in-doubt marker in Redis.

use super::*;
use lock_tests::RedisServer;
use std::assert_matches;

#[tokio::test]
async fn the_point_of_no_return_needs_a_majority_to_rule_out_a_marker_in_redis() {
    let fleet = Fleet::start(3);
    let lock = request(&fleet.patient_manager().await, "pay", 500);
    let paid = lock.database(sqlite().await).run(|lease| async move {
        fleet.servers()[1..].iter().for_each(RedisServer::kill);
        lease.point_of_no_return().await
    });

    let error = paid.await.unwrap().unwrap_err();
    assert_matches!(error, LockError::NoQuorum { .. });
}
