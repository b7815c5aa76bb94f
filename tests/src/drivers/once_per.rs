//! Payments with `once_per`, before and after the edits that a new version of a service might make.

use super::{Connection, Driver};
use crate::{DEADLINE, dropped_after, eventually};
use lock_runtime::transaction::{Database, Dialect, Session};
use lock_runtime::{IdempotencyKey, LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

/// A debit above this amount is declined, after its write.
const LIMIT: u32 = 50;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Declined(u64);

/// The numbers are random, so two outcomes are equal only if one is a replay.
type Debit = Result<Result<u64, Declined>, LockError>;

/// Declines after a failed statement too, as a careless body does.
async fn take<D: Driver>(tx: &mut Connection<D>, cents: u32) -> Debit {
    let written = D::execute(tx, format!("UPDATE account SET cents = cents - {cents}")).await;
    let number = fastrand::u64(..);
    if written.is_err() || cents > LIMIT {
        return Ok(Err(Declined(number)));
    }
    Ok(Ok(number))
}

#[distributed_lock(key = "account:{customer}", once_per = "take:{customer}:{id}", name = "take", redis = optional, ttl = "30s", database = db, transaction = tx)]
async fn debit<D: Driver>(
    db: Arc<D::Pool>,
    customer: i64,
    id: IdempotencyKey,
    cents: u32,
) -> Debit {
    take::<D>(tx, cents).await
}

/// The next version of `debit`, with a renamed, an optional and an ignored parameter.
#[distributed_lock(once_per = "take:{customer}:{id}", name = "take", ignore = [now], ttl = "30s", database = db, transaction = tx)]
async fn with_tip<D: Driver>(
    now: Instant,
    customer: i64,
    id: IdempotencyKey,
    amount: u32,
    db: Arc<D::Pool>,
    tip: Option<u32>,
) -> Debit {
    take::<D>(tx, amount + tip.unwrap_or(0)).await
}

#[derive(Serialize)]
struct Customer(i64);

impl fmt::Display for Customer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "C-{}", self.0)
    }
}

#[distributed_lock(once_per = "take:{customer}:{id}", name = "take", ttl = "30s", database = db, transaction = tx)]
async fn with_newtype<D: Driver>(
    db: Arc<D::Pool>,
    customer: Customer,
    id: IdempotencyKey,
    cents: u32,
) -> Debit {
    take::<D>(tx, cents).await
}

#[derive(Serialize)]
struct Order {
    cents: u32,
}

#[derive(Serialize)]
struct NextOrder {
    coupon: Option<&'static str>,
    cents: u32,
}

/// The template lacks the customer.
#[distributed_lock(once_per = "order:{id}", ttl = "30s", redis = required, database = db, transaction = tx)]
async fn order<D: Driver>(
    db: Arc<D::Pool>,
    customer: i64,
    id: u32,
    order: impl Serialize + Send + 'static,
) -> Debit {
    take::<D>(tx, 1).await
}

struct Bank<D: Driver> {
    db: Arc<D::Pool>,
}

impl<D: Driver> Bank<D> {
    #[distributed_lock(once_per = "credit:{id}", ttl = "30s", database = self.db, transaction = tx)]
    async fn credit(self: Arc<Self>, id: String) -> Result<(), LockError> {
        let credit = "UPDATE account SET cents = cents + 1000".to_owned();
        D::execute(tx, credit).await.expect("it is credited");
        Ok(())
    }
}

/// Runs a statement in a transaction of its own, and returns its first column.
pub async fn query(db: &impl Database, sql: &'static str) -> String {
    let mut session = db.connect().await.expect("it connects");
    session.begin("BEGIN").await.expect("it begins");
    let value = session.query(sql, &[]).await.expect(sql);
    session.commit().await.expect("it commits");
    String::from_utf8(value.unwrap_or_default()).expect("it is text")
}

/// Returns the kind of the database.
pub async fn dialect(db: &impl Database) -> Dialect {
    db.connect().await.expect("it connects").dialect()
}

/// Reads the table of [`create_account`].
pub async fn balance(db: &impl Database) -> String {
    let read = match dialect(db).await {
        Dialect::Sqlite => "SELECT CAST(cents AS BLOB) FROM account",
        _ => "SELECT convert_to(cents::text, 'UTF8') FROM account",
    };
    query(db, read).await
}

fn id(text: &str) -> IdempotencyKey {
    text.parse().expect("the key is valid")
}

#[track_caller]
fn assert_conflict(result: &Debit) {
    assert_matches!(result, Err(LockError::Conflict { .. }));
}

async fn pay_across_edits<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    let pay = |key, cents| debit::<D>(db.clone(), 7, id(key), cents);
    let tip = |key, cents, tip| with_tip::<D>(Instant::now(), 7, id(key), cents, db.clone(), tip);

    let first = pay("a", 30).await?;
    assert_eq!(pay("a", 30).await?, first, "a retry");
    assert_conflict(&pay("a", 31).await);
    assert_eq!(tip("a", 30, None).await?, first, "across a deploy");
    assert_conflict(&tip("a", 30, Some(5)).await);
    let second = tip("b", 10, None).await?;
    assert_eq!(pay("b", 10).await?, second, "across a rollback");
    let newtype = with_newtype::<D>(db.clone(), Customer(7), id("a"), 30);
    assert_eq!(newtype.await?, first);
    assert_eq!(balance(db).await, "60");
    Ok(())
}

async fn decline<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    let pay = |key, cents| debit::<D>(db.clone(), 7, id(key), cents);

    let declined = pay("c", 80).await?;
    assert!(declined.is_err());
    assert_eq!(balance(db).await, "60", "a decline rolls back");

    // This violates the table's check. SQLite undoes only that statement, so the body may decline.
    let after_error = pay("d", 900).await;
    let is_refused = matches!(after_error, Err(LockError::TransactionRefused { .. }));
    assert_eq!(is_refused, dialect(db).await == Dialect::Postgres);

    let bank = Arc::new(Bank::<D> { db: db.clone() });
    for _delivery in 0..2 {
        bank.clone().credit("e".to_owned()).await?;
    }
    assert_eq!(pay("c", 80).await?, declined, "it outlasts a top-up");
    assert!(pay("d", 900).await?.is_err(), "the retry is decided");
    assert_eq!(balance(db).await, "1060");
    Ok(())
}

async fn change_requests<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    let old = |customer| order::<D>(db.clone(), customer, 1, Order { cents: 1 });
    let next = |coupon| order::<D>(db.clone(), 7, 1, NextOrder { coupon, cents: 1 });

    assert_eq!(old(7).await?, next(None).await?);
    assert_conflict(&next(Some("x")).await);
    assert_conflict(&old(8).await);
    assert_eq!(balance(db).await, "1059");
    Ok(())
}

/// Creates the table `account` with 100 cents.
pub async fn create_account(db: &impl Database) {
    let create = "CREATE TABLE account (cents bigint CHECK (cents > -500))";
    query(db, create).await;
    query(db, "INSERT INTO account VALUES (100)").await;
}

/// Runs a case on a new PostgreSQL server that has an [account](create_account).
pub async fn on_postgres<D: Driver>(case: impl AsyncFnOnce(&Arc<D::Pool>)) {
    let (postgres, db) = super::start::<D>(1).await;
    create_account(&db).await;
    case(&db).await;
    super::assert_no_warning(&postgres);
}

/// Runs a case with Redis and without it, each time with a balance that `reset` sets, and without records.
async fn with_and_without_redis(
    db: &impl Database,
    reset: &'static str,
    case: impl AsyncFn() -> Result<(), LockError>,
) {
    for locks in [LockManager::in_memory(), LockManager::unavailable()] {
        query(db, reset).await;
        query(db, "DELETE FROM lock_claims_v1").await;
        locks.scope(Box::pin(case())).await.expect("no call fails");
    }
}

/// Retries a payment, also across harmless edits of its function.
pub async fn check_edits<D: Driver>(db: &Arc<D::Pool>) {
    let reset = "UPDATE account SET cents = 100";
    with_and_without_redis(db, reset, async || pay_across_edits::<D>(db).await).await;
}

/// Declines payments after their writes, and after a failed statement.
pub async fn check_declines<D: Driver>(db: &Arc<D::Pool>) {
    let reset = "UPDATE account SET cents = 60";
    with_and_without_redis(db, reset, async || decline::<D>(db).await).await;
}

/// Retries a payment with other requests.
pub async fn check_requests<D: Driver>(db: &Arc<D::Pool>) {
    query(db, "UPDATE account SET cents = 1060").await;
    let case = Box::pin(change_requests::<D>(db));
    let locks = LockManager::in_memory();
    locks.scope(case).await.expect("no call fails");
}

/// Runs [`check_edits`] on PostgreSQL.
pub async fn a_payment_survives_retries_and_edits<D: Driver>() {
    on_postgres::<D>(check_edits::<D>).await;
}

/// Runs [`check_declines`] on PostgreSQL.
pub async fn a_decline_is_rolled_back_and_stored<D: Driver>() {
    on_postgres::<D>(check_declines::<D>).await;
}

struct Till<'a, D: Driver> {
    db: &'a D::Pool,
    price: u32,
}

impl<D: Driver> Till<'_, D> {
    #[distributed_lock(key = "account", once_per = "sale:{id}", ttl = "30s", wait = "30s", ignore = [self.price], database = self.db, transaction = tx)]
    async fn sell(&self, id: &str) -> Result<u64, LockError> {
        let sold = take::<D>(tx, self.price).await?;
        Ok(sold.expect("the price is below the limit"))
    }
}

/// Drops a borrowing payment after each number of polls. Both pools have one connection to the same new database.
pub async fn check_drops<D: Driver>(db: &D::Pool, other: &D::Pool) {
    query(db, "CREATE TABLE account (cents bigint)").await;
    query(db, "INSERT INTO account VALUES (0)").await;
    let sell = async |db, id: usize| {
        let (till, id) = (Till::<D> { db, price: 1 }, id.to_string());
        let sold = LockManager::in_memory().scope(till.sell(&id)).await;
        sold.expect("no call fails")
    };

    // On a busy machine, a call can need fewer polls than usual, so the loop continues until several have completed.
    let (mut polls, mut complete) = (0, 0);
    while complete < 5 {
        polls += 1;
        assert!(polls < 500, "too few calls have reached their end");
        let ended = dropped_after(polls, sell(db, polls)).await;
        complete += usize::from(ended.is_some());

        // A transaction that was left open would block the other pool. Reusing the first one could clean it up.
        let first = sell(other, polls).await;
        assert_eq!(ended.unwrap_or(first), first);
        assert_eq!(sell(db, polls).await, first);
    }
    assert!(polls > complete, "no call was dropped");
    assert_eq!(balance(db).await, format!("-{polls}"));
}

/// Runs [`check_drops`] on PostgreSQL.
pub async fn a_borrowing_payment_can_be_dropped_at_each_poll<D: Driver>() {
    let (postgres, db) = super::start::<D>(1).await;
    let other = D::pool(&postgres.url(), 1).await;
    check_drops::<D>(&db, &other).await;

    let open = "SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'";
    // SeaORM ends the transaction of a dropped session in a task.
    eventually(DEADLINE, "none is open", || postgres.query(open) == "0").await;
}
