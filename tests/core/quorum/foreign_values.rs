//! Another program has written to the keys next to a lock. The error names the cause, and other locks keep working.

use lock_runtime::admin::LockStatus;
use lock_runtime::{LockError, LockManager};
use lock_tests::Fleet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TTL: Duration = Duration::from_mins(1);

fn write(fleet: &Fleet, command: &[&str]) {
    for server in fleet.servers() {
        let _: redis::Value = server.command(command);
    }
}

async fn job(locks: &LockManager, key: &str) -> Result<(), LockError> {
    let job = locks.lock(key).ttl(TTL).wait(Duration::from_secs(5));
    job.tick(1).run(|_| async {}).await
}

#[tokio::test]
async fn an_unreadable_record_is_no_outage_and_can_be_cleared() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let order = format!("{:020}{:020}{:020}", 0, 1, 7);
    let texts = [
        String::new(),
        "hello".to_owned(),
        "1 2 x".to_owned(),
        "z".repeat(80),
        format!("v2 {order} 1 1 0 owner"),
        format!("{order} 1 x 0 owner"),
        format!("{order} 1 {} 0 owner", "9".repeat(30)),
        format!("{} 1 1 0 owner", "9".repeat(60)),
        format!("{:020}{:020}{:020} 1 1 0 owner", 0, 1, 1_u64 << 53),
    ];
    let strings = texts.iter().map(|text| vec!["SET", text]);
    let others = [vec!["HSET", "a", "b"], vec!["LPUSH", "a"]];
    for (number, value) in strings.chain(others).enumerate() {
        let key = format!("job-{number}");
        let record = format!("{{{key}}}:lock-record");
        write(&fleet, &[&[value[0], &record], &value[1..]].concat());
        let error = job(&locks, &key).await.unwrap_err();
        assert!(!error.is_outage(), "{value:?}: {error}");
        assert!(error.to_string().contains("clear the last run"), "{error}");
        let inspection = locks.inspect(&key).await.unwrap();
        assert_eq!(inspection.status(), LockStatus::Free);
        assert!(
            inspection.to_string().contains("unreadable"),
            "{inspection}"
        );
        locks.clear_last_run(&key).await.unwrap();
        job(&locks, &key).await.expect("the record was cleared");
        assert!(job(&locks, &key).await.unwrap_err().is_already_done());
    }
}

#[tokio::test]
async fn a_huge_fencing_token_stays_with_its_key() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let fenced = |key: &str| locks.lock(key).ttl(TTL).fenced(true).acquire();
    for token in [1_u64 << 52, (1 << 53) - 1, 1 << 53, 1 << 60] {
        write(
            &fleet,
            &["SET", &format!("{{{token}}}:fence"), &token.to_string()],
        );
        match fenced(&token.to_string()).await {
            Ok(lease) => assert!(lease.fence().expect("it is fenced") > token),
            Err(error) => assert!(error.to_string().contains("largest possible"), "{error}"),
        }
        let fence = fenced("other").await.unwrap().fence().unwrap();
        assert!(UNIX_EPOCH + Duration::from_micros(fence) < SystemTime::now() + TTL);
    }
}

#[tokio::test]
async fn a_fencing_token_that_is_no_number_is_named_and_costs_no_held_lock() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let fenced = || locks.lock("k").ttl(TTL).fenced(true).acquire();
    let lease = fenced().await.unwrap();
    write(&fleet, &["SET", "{k}:fence", "hello"]);
    lease.extend().await.expect("the lock is ours");
    drop(lease);
    let error = fenced().await.unwrap_err().to_string();
    assert!(error.contains("key of the fencing token"), "{error}");
    fleet.assert_no_keys("k").await;
}
