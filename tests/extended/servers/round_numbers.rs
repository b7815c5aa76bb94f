//! Redis 7.2.0 to 7.2.4 pass a script's round number, such as 900000000, to a command as `9e+8`.

use lock_tests::version::installed;
use lock_tests::{Fleet, RedisServer};
use std::time::Duration;

#[tokio::test]
async fn a_pause_of_250_hours_works_on_redis_7_2_4() {
    let fleet = Fleet::of([RedisServer::options().binary(&installed("7.2"))]);
    let locks = fleet.patient_manager().await;
    let pause = locks.pause("k", Duration::from_hours(250)).await.unwrap();
    assert!(pause.remaining > Some(Duration::from_hours(249)));
}
