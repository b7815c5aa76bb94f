//! An entry records `remember`, or a job's schedule.

use super::*;

#[tokio::test]
async fn remember_can_only_grow() {
    #[distributed_lock(once_per = "replay-kept:{id}", remember = time, database = db, transaction = _tx, ignore = [time])]
    async fn pay(db: &SqlitePool, id: u8, time: Duration) -> Result<(), LockError> {
        Ok(())
    }
    let minute = async |db: &SqlitePool| pay(db, 1, Duration::from_mins(1)).await;
    let hour = async |db: &SqlitePool| pay(db, 1, HOUR).await;
    let day = async |db: &SqlitePool| pay(db, 1, HOUR * 24).await;

    let recording = Recording::of(hour).await;
    let parts = [
        "`replay-kept:1` has a `remember` of 1m instead of 1h",
        "pay twice",
        "delete `remember_ms`",
    ];
    recording.assert_fails(minute, &parts).await;
    recording
        .assert_fails(async |db| minute(db).await.and(hour(db).await), &parts)
        .await;

    recording.assert_adds(day).await;
    recording.assert_fails(hour, &["of 1h instead of 1d"]).await;

    recording.edit("replay-kept:1", |entry| drop(entry.remove("remember_ms")));
    recording.assert_adds(hour).await;
}

#[tokio::test]
async fn another_schedule_or_zone_fails() {
    #[distributed_lock(key = "replay-job:report", cron = cron, zone = zone, catch_up = catch_up, max_hold = "1m", name = "replay::report")]
    async fn report(cron: &str, zone: &str, catch_up: Duration) -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(key = "replay-job:report", every = period, max_hold = "1m", name = "replay::report")]
    async fn periodic(period: Duration) -> Result<(), LockError> {
        Ok(())
    }

    let recording = Recording::of(async |_| report("0 3 * * *", "UTC", HOUR).await).await;
    let longer_window = async |_: &SqlitePool| report("0 3 * * *", "UTC", HOUR * 2).await;
    assert_eq!(recording.run(longer_window).await, None);

    let parts = |now| {
        [
            now,
            "instead of `cron 0 3 * * * in UTC`",
            "\"Change a schedule\"",
            "`schedule` and the comma",
        ]
    };
    recording
        .assert_fails(
            async |_| report("0 4 * * *", "UTC", HOUR).await,
            &parts("`cron 0 4 * * * in UTC`"),
        )
        .await;
    recording
        .assert_fails(
            async |_| report("0 3 * * *", "Asia/Tokyo", HOUR).await,
            &parts("in Asia/Tokyo`"),
        )
        .await;
    recording
        .assert_fails(async |_| periodic(HOUR).await, &parts("`every 1h`"))
        .await;

    let one_copy = async |_: &SqlitePool| {
        report("0 4 * * *", "UTC", HOUR).await?;
        report("0 3 * * *", "UTC", HOUR).await
    };
    recording
        .assert_fails(one_copy, &parts("`cron 0 4 * * * in UTC and"))
        .await;

    recording.edit("replay-job:report", |entry| drop(entry.remove("schedule")));
    recording.assert_adds(async |_| periodic(HOUR).await).await;
    let other_period = async |_: &SqlitePool| periodic(HOUR * 2).await;
    assert_eq!(recording.run(other_period).await, None);
    let parts = ["instead of `every 1h`"];
    recording
        .assert_fails(async |_| report("0 * * * *", "UTC", HOUR).await, &parts)
        .await;
}
