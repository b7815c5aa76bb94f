//! Plain locks, and the locks that every call of an entry takes.

use super::*;

#[distributed_lock(key = "{name}", ttl = "30s")]
async fn plain(name: &str) -> Result<(), Error> {
    Ok(())
}

#[tokio::test]
async fn a_renamed_plain_lock_fails_although_a_payment_still_takes_it() {
    let recording = Recording::of(async |db| one_debit(db).await.and(plain("wallet").await)).await;

    let parts = [
        "or used `wallet`.",
        "new: `purse`",
        "do not exclude each other",
        "delete that entry",
    ];
    recording
        .assert_fails(
            async |db| one_debit(db).await.and(plain("purse").await),
            &parts,
        )
        .await;
}

#[tokio::test]
async fn only_the_outermost_functions_plain_locks_are_entries() {
    #[distributed_lock(key = "first", ttl = "30s")]
    #[distributed_lock(key = "second", ttl = "30s")]
    async fn stacked() -> Result<(), Error> {
        plain("nested").await
    }
    #[distributed_lock(keys = ["second", "first"], ttl = "30s")]
    async fn listed() -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = "permit", permits = 2, ttl = "30s")]
    async fn limited() -> Result<(), Error> {
        Ok(())
    }

    let recording = Recording::of(async |_| stacked().await.and(limited().await)).await;
    assert_eq!(recording.run(async |_| listed().await).await, None);
    recording
        .assert_fails(async |_| plain("first").await, &["or used `second`."])
        .await;
}

#[tokio::test]
async fn a_job_and_a_plain_lock_can_share_a_key() {
    #[distributed_lock(key = "replay-job:shared", every = "1h", max_hold = "1m")]
    async fn job() -> Result<(), Error> {
        Ok(())
    }
    let lock = async || plain("replay-job:shared").await;

    let recording = Recording::of(async |_| job().await.and(lock().await)).await;
    let parts = ["or used `replay-job:shared`."];
    recording.assert_fails(async |_| job().await, &parts).await;
    recording.assert_fails(async |_| lock().await, &parts).await;
}

#[tokio::test]
async fn a_copy_of_a_payment_must_keep_its_lock() {
    #[distributed_lock(key = "wallet", once_per = "replay-debit:{id}", database = db, transaction = _tx, name = "replay::debit")]
    async fn copy(db: &SqlitePool, id: u8, cents: u8) -> Result<u8, Error> {
        Ok(cents)
    }
    #[distributed_lock(once_per = "replay-debit:{id}", database = db, transaction = _tx, name = "replay::debit")]
    async fn without_lock(db: &SqlitePool, id: u8, cents: u8) -> Result<u8, Error> {
        Ok(cents)
    }
    let edited = async |db: &SqlitePool| {
        one_debit(db)
            .await
            .and(without_lock(db, 1, 30).await.map(drop))
    };

    let recording =
        Recording::of(async |db| one_debit(db).await.and(copy(db, 1, 30).await.map(drop))).await;
    let parts = [
        "no longer locks `wallet`",
        "from `locks_of_every_call` if some calls",
    ];
    recording.assert_fails(edited, &parts).await;

    recording.edit("replay-debit:1", |entry| {
        entry["locks_of_every_call"] = serde_json::json!([]);
    });
    assert_eq!(recording.run(edited).await, None);
}

/// The first run empties the cart before the retry. A replay skips the body, so its retry still finds the items.
#[tokio::test]
async fn a_stored_carts_retry_may_take_fewer_locks() {
    #[distributed_lock(keys = ["cart", for item in items { "item:{item}" }], once_per = "replay-cart:{id}", database = db, transaction = tx, ignore = [items])]
    async fn buy(db: &SqlitePool, id: u8, items: &[u8]) -> Result<(), Error> {
        sqlx::query("DELETE FROM cart").execute(tx).await?;
        Ok(())
    }

    let calls = async |db: &SqlitePool| {
        sqlx::query("CREATE TABLE cart AS SELECT 4 AS item")
            .execute(db)
            .await?;
        for _ in ["purchase", "retry"] {
            let items: Vec<u8> = sqlx::query_scalar("SELECT item FROM cart")
                .fetch_all(db)
                .await?;
            buy(db, 1, &items).await?;
        }
        Ok::<_, Error>(())
    };
    let text = Recording::of(calls).await.text().unwrap();
    assert_eq!(text.matches("item:4").count(), 1, "{text}");
}

#[tokio::test]
async fn a_lock_key_that_only_one_of_two_payments_loses_fails() {
    #[distributed_lock(key = "wallet", once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn refund(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = "purse", once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn renamed(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn dropped(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }

    let recording = Recording::of(async |db| one_debit(db).await.and(refund(db, 1).await)).await;
    let parts = ["`replay-refund:1` no longer locks `wallet`"];
    recording
        .assert_fails(
            async |db| one_debit(db).await.and(renamed(db, 1).await),
            &parts,
        )
        .await;
    recording
        .assert_fails(
            async |db| one_debit(db).await.and(dropped(db, 1).await),
            &parts,
        )
        .await;
}

#[tokio::test]
async fn the_lock_of_a_second_attribute_counts() {
    #[distributed_lock(
        key = "replay-job:rent",
        every = "1h",
        max_hold = "1m",
        name = "replay::rent"
    )]
    #[distributed_lock(key = "ledger", ttl = "30s", wait = "1m")]
    async fn rent() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(
        key = "replay-job:rent",
        every = "1h",
        max_hold = "1m",
        name = "replay::rent"
    )]
    async fn without_lock() -> Result<(), LockError> {
        Ok(())
    }

    let recording = Recording::of(async |_| rent().await).await;
    recording
        .assert_fails(
            async |_| without_lock().await,
            &["no longer locks `ledger`"],
        )
        .await;
}
