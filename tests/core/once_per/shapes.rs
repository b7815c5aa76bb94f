//! Every shape of a function gives the same key and request for the same values.

use super::*;
use lock_runtime as renamed;
use std::sync::Arc;

/// Each function has the request `(7, "a", 30)`, and returns its own name. A replay returns the first one.
type Paid = Result<Result<String, ()>, Error>;

#[expect(clippy::unnecessary_wraps, reason = "it is the value of each body")]
fn paid(name: &str) -> Paid {
    Ok(Ok(name.to_owned()))
}

#[distributed_lock(once_per = "pay:{customer}:{id}", name = "shape", database = db, transaction = _tx)]
async fn plain(db: SqlitePool, customer: i64, id: String, cents: u32) -> Paid {
    paid("plain")
}

struct Order {
    id: String,
    cents: u32,
}

struct State(SqlitePool);

#[distributed_lock(once_per = "pay:{type}:{id}", name = "shape", database = db, transaction = _tx, crate = renamed)]
async fn patterns(
    State(db): State,
    _: std::time::Instant,
    r#type: i64,
    #[cfg(any())] removed: Unknown,
    Order { id, cents }: Order,
) -> Paid {
    paid("patterns")
}

#[distributed_lock(once_per = "pay:{customer}:{id}", name = "shape", key = id, database = db, transaction = _tx)]
#[expect(clippy::manual_async_fn, reason = "this shape is under test")]
fn future(db: SqlitePool, customer: i64, id: String, cents: u32) -> impl Future<Output = Paid> {
    async move { paid("future") }
}

#[derive(Serialize)]
struct Customer(i64);

impl Customer {
    #[distributed_lock(once_per = "pay:{self.0}:{id}", name = "shape", database = db, transaction = _tx)]
    async fn method(self: Arc<Self>, db: SqlitePool, id: String, cents: u32) -> Paid {
        paid(&self.0.to_string())
    }
}

#[async_trait::async_trait]
trait Service {
    async fn pay(self: Arc<Self>, customer: i64, unused: u8, order: Order) -> Paid;
}

#[async_trait::async_trait]
impl Service for State {
    #[distributed_lock(once_per = "pay:{customer}:{id}", name = "shape", database = self.0, transaction = _tx)]
    async fn pay(self: Arc<Self>, customer: i64, _: u8, Order { id, cents }: Order) -> Paid {
        paid("async_trait")
    }
}

#[tracing::instrument(skip(db))]
#[distributed_lock(once_per = "pay:{customer}:{id}", name = "shape", database = db, transaction = _tx)]
async fn traced(db: SqlitePool, customer: i64, id: String, cents: u32) -> Paid {
    paid("traced")
}

mod db {
    pub(super) struct Row {
        pub(super) db: &'static str,
    }
}

#[distributed_lock(
    once_per = "pay:{customer}:{id}",
    name = "shape",
    database = db,
    transaction = _tx,
    on_replay = |first| first.map(|name| name + " again"),
    on_error = |error| Err(Error::Lock(error)),
)]
async fn with_namesakes_of_the_pool(db: SqlitePool, customer: i64, id: String, cents: u32) -> Paid {
    let row = self::db::Row { db: "namesakes" };
    paid(row.db)
}

#[tokio::test]
async fn each_shape_replays_the_result_of_the_plain_function() {
    let pool = sqlite().await;
    let (db, id) = (|| pool.clone(), || "a".to_owned());
    let order = || Order {
        id: id(),
        cents: 30,
    };
    let calls: [BoxFuture<'_, Paid>; 6] = [
        Box::pin(plain(db(), 7, id(), 30)),
        Box::pin(patterns(State(db()), std::time::Instant::now(), 7, order())),
        Box::pin(future(db(), 7, id(), 30)),
        Box::pin(Arc::new(Customer(7)).method(db(), id(), 30)),
        Arc::new(State(db())).pay(7, 0, order()),
        Box::pin(traced(db(), 7, id(), 30)),
    ];
    for (number, call) in calls.into_iter().enumerate() {
        let name = alone().scope(call).await.unwrap().unwrap();
        assert_eq!(name, "plain", "{number}");
    }

    let last = alone().scope(with_namesakes_of_the_pool(db(), 7, id(), 30));
    assert_eq!(last.await.unwrap().unwrap(), "plain again");
}

/// The reference gives this remedy for a `PATCH` that can leave out a field or set it to `null`.
#[tokio::test]
async fn a_missing_field_and_a_null_are_one_request_unless_an_enum_names_them() {
    #[distributed_lock(once_per = "patch:{id}", database = db, transaction = _tx)]
    async fn patch(db: &SqlitePool, id: u8, note: impl Serialize) -> Result<(), Error> {
        Ok(())
    }
    #[derive(Serialize)]
    enum Note {
        Keep,
        Clear,
    }

    let (db, locks) = (sqlite().await, alone());
    for note in [None, Some(None::<u8>)] {
        locks.scope(patch(&db, 1, note)).await.unwrap();
    }
    locks.scope(patch(&db, 2, Note::Keep)).await.unwrap();
    let error = lock_error(locks.scope(patch(&db, 2, Note::Clear)).await);
    assert_matches!(error, LockError::Conflict { .. });
}
