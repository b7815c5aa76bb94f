//! A watch on a deleted key stays in Redis's tracking table, so the shipped settings limit that table.

use lock_tests::{DEADLINE, Fleet, RedisServer, eventually};
use std::time::Duration;
use tokio::task::JoinSet;

const SETTING: &str = "tracking-table-max-keys";
const TTL: Duration = Duration::from_mins(1);

fn limit_in(config: &str) -> usize {
    let value = config.lines().find_map(|line| line.strip_prefix(SETTING));
    value.expect(SETTING).trim().parse().unwrap()
}

fn tracked_keys(server: &RedisServer) -> usize {
    let info: String = server.command(&["INFO", "stats"]);
    let mut lines = info.lines();
    let count = lines.find_map(|line| line.strip_prefix("tracking_total_keys:"));
    count.unwrap().parse().unwrap()
}

/// Returns the connection, because Redis trims the table only while a tracking client is connected.
fn watch_missing_keys(server: &RedisServer, count: usize) -> redis::Connection {
    let client = redis::Client::open(server.url()).unwrap();
    let mut pipeline = redis::pipe();
    pipeline.cmd("CLIENT").arg(&["TRACKING", "ON"]);
    for number in 0..count {
        pipeline.cmd("PTTL").arg(format!("gone:{number}"));
    }
    let mut connection = client.get_connection().unwrap();
    pipeline.exec(&mut connection).unwrap();
    connection
}

#[tokio::test]
async fn waiters_are_served_while_the_tracking_table_is_full() {
    const WAITERS: u64 = 20;
    let shipped = limit_in(include_str!("../../../deploy/redis/redis.conf"));
    let kubernetes = include_str!("../../../deploy/kubernetes/nodes/redis/redis.conf");
    assert_eq!(limit_in(kubernetes), shipped);

    // With a limit of 1, the waiters also evict each other's watches.
    for limit in [shipped, 1] {
        let fleet = Fleet::start(1);
        let server = &fleet.servers()[0];
        let _: String = server.command(&["CONFIG", "SET", SETTING, &limit.to_string()]);
        let _connection = watch_missing_keys(server, limit + 100);
        eventually(DEADLINE, "Redis trims the table to its limit", || {
            tracked_keys(server) == limit
        })
        .await;
        server.reset_command_stats();

        let holder = fleet.patient_manager().await;
        let waiter = fleet.patient_manager().await;
        let mut leases = Vec::new();
        let mut calls = JoinSet::new();
        for number in 0..WAITERS {
            let key = format!("order:{number}");
            leases.push(holder.lock(&*key).ttl(TTL).acquire().await.unwrap());
            calls.spawn(waiter.lock(key).ttl(TTL).wait(DEADLINE).acquire());
        }
        eventually(DEADLINE, "the waiters watch their locks", || {
            server.command_stats().get("pttl") >= Some(&WAITERS)
        })
        .await;
        assert!(calls.try_join_next().is_none());

        for lease in leases {
            lease.release().await.unwrap();
        }
        for call in calls.join_all().await {
            call.unwrap().release().await.unwrap();
        }
    }
}
