//! The code of `docs/recipes/migrating.md`, next to a client that locks with plain `SET NX PX`.

use lock_runtime::{Lease, LockError, LockManager};
use lock_tests::{DEADLINE, RedisServer as Redis, eventually, patient_builder, ready, stays};
use std::future::{self, Ready};
use std::time::Duration;
use tokio::sync::Notify;

// The page prints the next four functions.

async fn ship_order(locks: &LockManager, id: u64) -> anyhow::Result<()> {
    locks
        .lock(format!("order:{id}"))
        .ttl(Duration::from_secs(10))
        .max_hold(Duration::from_mins(15))
        .run(|_lease| ship(id))
        .await?
}

async fn try_lock(locks: &LockManager, key: &str) -> Result<Option<Lease>, LockError> {
    match locks.lock(key).ttl(Duration::from_secs(10)).acquire().await {
        Ok(lease) => Ok(Some(lease)),
        Err(error) if error.is_busy() => Ok(None),
        Err(error) => Err(error),
    }
}

async fn start_export(locks: &LockManager) -> Result<(), LockError> {
    if let Some(lease) = try_lock(locks, "export").await? {
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = lease.lost() => tracing::warn!("lock lost, export cancelled"),
                () = export() => {}
            }
        });
    }
    Ok(())
}

async fn hourly_digest(locks: &LockManager, redis: &Redis) -> anyhow::Result<()> {
    // Your existing check. Old processes see only this marker.
    if !set_nx_px(redis, "digest:sent", HOUR).await? {
        return Ok(());
    }
    let job = locks.lock("job:digest").max_hold(HOUR).every(HOUR);
    match job.run(|_lease| send_digest(redis)).await {
        Err(error) if error.is_busy() || error.is_already_done() => Ok(()),
        result => result?,
    }
}

const HOUR: Duration = Duration::from_hours(1);

static SHIPPING_STARTED: Notify = Notify::const_new();
static SHIPPING_MAY_END: Notify = Notify::const_new();
static EXPORT_MAY_END: Notify = Notify::const_new();

async fn ship(_id: u64) -> anyhow::Result<()> {
    SHIPPING_STARTED.notify_one();
    SHIPPING_MAY_END.notified().await;
    Ok(())
}

async fn export() {
    EXPORT_MAY_END.notified().await;
}

fn send_digest(redis: &Redis) -> Ready<anyhow::Result<()>> {
    let _: u64 = redis.command(&["INCR", "digests"]);
    future::ready(Ok(()))
}

/// Returns how many digests were sent since the last call.
fn take_digests(redis: &Redis) -> u64 {
    let count: Option<u64> = redis.command(&["GETDEL", "digests"]);
    count.unwrap_or(0)
}

fn set_nx_px(redis: &Redis, key: &str, ttl: Duration) -> Ready<anyhow::Result<bool>> {
    future::ready(Ok(old_set(redis, key, "1", ttl)))
}

fn old_set(redis: &Redis, key: &str, value: &str, ttl: Duration) -> bool {
    let ttl = ttl.as_millis().to_string();
    let reply: redis::Value = redis.command(&["SET", key, value, "NX", "PX", &ttl]);
    !matches!(reply, redis::Value::Nil)
}

fn old_lock(redis: &Redis, key: &str) -> bool {
    old_set(redis, key, "old", HOUR)
}

/// Deletes the key if it still has this value, and returns whether it did.
fn old_unlock(redis: &Redis, key: &str, value: &str) -> bool {
    let script = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
    redis.command(&["EVAL", script, "1", key, value])
}

async fn old_hourly_digest(redis: &Redis) {
    if old_set(redis, "digest:sent", "1", HOUR) {
        send_digest(redis).await.unwrap();
    }
}

async fn every_alone(locks: &LockManager, redis: &Redis, key: &str) -> Result<(), LockError> {
    let job = locks.lock(key).every(HOUR);
    job.run(|_| send_digest(redis)).await.map(Result::unwrap)
}

async fn start(prefix: &str) -> (Redis, LockManager) {
    let redis = Redis::start();
    let builder = patient_builder().node(redis.url()).prefix(prefix);
    let locks = builder.build().unwrap();
    ready(&locks).await;
    (redis, locks)
}

#[tokio::test]
async fn an_old_lock_excludes_new_code_whatever_its_value() {
    let (redis, locks) = start("shop:").await;
    let long = "x".repeat(10_000);
    for value in ["1", "", "old owner", r#"{"status":200}"#, long.as_str()] {
        assert!(old_set(&redis, "shop:order:7", value, HOUR));
        let error = ship_order(&locks, 7).await.unwrap_err();
        assert!(error.downcast::<LockError>().unwrap().is_busy());
        assert!(try_lock(&locks, "order:7").await.unwrap().is_none());
        assert!(old_unlock(&redis, "shop:order:7", value));
        let lease = try_lock(&locks, "order:7").await.unwrap().unwrap();
        lease.release().await.unwrap();
    }
    // The owner token of rslock is random bytes.
    let binary = r"return redis.call('SET', KEYS[1], '\255\0\254', 'NX', 'PX', 3600000)";
    let _: redis::Value = redis.command(&["EVAL", binary, "1", "shop:order:7"]);
    assert!(try_lock(&locks, "order:7").await.unwrap().is_none());
}

#[tokio::test]
async fn a_new_lock_excludes_old_code_with_the_same_prefixed_key() {
    let (redis, locks) = start("shop:").await;
    let old_process = async {
        let started = tokio::time::timeout(DEADLINE, SHIPPING_STARTED.notified());
        started.await.expect("the closure starts");
        assert!(!old_unlock(&redis, "shop:order:7", "old"));
        assert!(!old_lock(&redis, "shop:order:7"));
        assert!(old_lock(&redis, "order:7"), "this is another lock");
        SHIPPING_MAY_END.notify_one();
    };
    let (shipped, ()) = tokio::join!(ship_order(&locks, 7), old_process);
    shipped.unwrap();
    assert!(old_lock(&redis, "shop:order:7"));
}

#[tokio::test]
async fn a_lease_in_a_task_outlives_its_ttl_and_ends_with_the_task() {
    let (redis, locks) = start("").await;
    start_export(&locks).await.unwrap();
    let ttl = u64::try_from(redis.pttl("export")).expect("the key has a TTL");
    assert!(ttl <= 10_000, "{ttl}");
    let beyond_ttl = Duration::from_millis(ttl + 500);
    stays(beyond_ttl, "old code is excluded", || {
        !old_lock(&redis, "export")
    })
    .await;
    EXPORT_MAY_END.notify_one();
    eventually(DEADLINE, "old code gets the lock", || {
        old_lock(&redis, "export")
    })
    .await;
}

#[tokio::test]
async fn the_adapter_does_not_report_an_outage_as_busy() {
    let locks = LockManager::unavailable();
    assert!(try_lock(&locks, "export").await.unwrap_err().is_outage());
}

#[tokio::test]
async fn every_alone_repeats_the_work_of_an_old_process() {
    let (redis, locks) = start("").await;
    old_hourly_digest(&redis).await;
    every_alone(&locks, &redis, "job:digest").await.unwrap();
    assert_eq!(take_digests(&redis), 2);
}

#[tokio::test]
async fn an_old_process_repeats_the_work_of_every_alone_even_with_the_same_key() {
    for key in ["job:digest", "digest:sent"] {
        let (redis, locks) = start("").await;
        every_alone(&locks, &redis, key).await.unwrap();
        old_hourly_digest(&redis).await;
        assert_eq!(take_digests(&redis), 2, "{key}");
    }
}

#[tokio::test]
async fn the_rollout_code_skips_the_work_of_an_old_process() {
    let (redis, locks) = start("").await;
    old_hourly_digest(&redis).await;
    assert_eq!(take_digests(&redis), 1);
    hourly_digest(&locks, &redis).await.unwrap();
    assert_eq!(take_digests(&redis), 0);
}

#[tokio::test]
async fn the_releases_before_and_after_skip_the_work_of_the_rollout_code() {
    let (redis, locks) = start("").await;
    hourly_digest(&locks, &redis).await.unwrap();
    assert_eq!(take_digests(&redis), 1);
    old_hourly_digest(&redis).await;
    let next_release = every_alone(&locks, &redis, "job:digest").await;
    assert!(next_release.unwrap_err().is_already_done());
    assert_eq!(take_digests(&redis), 0);
}

#[tokio::test]
async fn the_rollout_code_skips_the_work_of_the_next_release() {
    let (redis, locks) = start("").await;
    every_alone(&locks, &redis, "job:digest").await.unwrap();
    hourly_digest(&locks, &redis).await.unwrap();
    assert_eq!(take_digests(&redis), 1);
}
