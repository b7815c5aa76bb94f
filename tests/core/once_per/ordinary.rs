//! Payment functions in the shapes that people write without this crate.

use super::*;
use axum::Json;
use axum::extract::State;
use lock_runtime::IdempotencyKey;
use serde::Deserialize;
use std::sync::Arc;

async fn accounts() -> SqlitePool {
    let db = sqlite().await;
    let tables = "CREATE TABLE accounts (id INTEGER, cents INTEGER); INSERT INTO accounts VALUES (7, 100000), (8, 100000)";
    sqlx::raw_sql(tables).execute(&db).await.unwrap();
    db
}

async fn take(tx: &mut SqliteConnection, account: i64, cents: i64) -> Result<i64, Error> {
    let update = "UPDATE accounts SET cents = cents - $2 WHERE id = $1 RETURNING cents";
    let update = sqlx::query_scalar(update).bind(account).bind(cents);
    Ok(update.fetch_one(tx).await?)
}

async fn balances(db: &SqlitePool) -> Vec<i64> {
    let all = sqlx::query_scalar("SELECT cents FROM accounts ORDER BY id");
    all.fetch_all(db).await.unwrap()
}

struct Repository {
    pool: SqlitePool,
    account: i64,
}

impl Repository {
    fn pool(&self) -> &SqlitePool {
        &self.pool
    }

    async fn take(&self, tx: &mut SqliteConnection, cents: i64) -> Result<i64, Error> {
        take(tx, self.account, cents).await
    }
}

struct Shop {
    pool: SqlitePool,
    accounts: Repository,
    fee: i64,
    sales: u32,
}

impl Shop {
    fn new(db: &SqlitePool) -> Self {
        Self {
            pool: db.clone(),
            accounts: Repository {
                pool: db.clone(),
                account: 7,
            },
            fee: 5,
            sales: 0,
        }
    }
}

/// Each of these functions has the request `(id, 30)`, takes 35 cents, and returns the balance.
mod shapes {
    use std::assert_matches;

    use super::*;

    impl Shop {
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.accounts, self.fee], database = self.pool, transaction = tx)]
        async fn other_fields(&self, id: &IdempotencyKey, cents: i64) -> Result<i64, Error> {
            self.accounts.take(tx, cents + self.fee).await
        }

        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.accounts.take(), self.fee], database = self.accounts.pool(), transaction = tx)]
        async fn getter(&self, id: &str, cents: i64) -> Result<i64, Error> {
            self.accounts.take(&mut tx, self.fee).await?;
            self.accounts.take(&mut tx, cents).await
        }

        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.sales, self.fee], database = self.pool.clone(), transaction = tx)]
        async fn mutable(&mut self, id: &str, cents: i64) -> Result<i64, Error> {
            self.sales += 1;
            take(tx, 7, cents + self.fee).await
        }

        #[tracing::instrument(skip(self))]
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.fee], database = self.pool, transaction = tx)]
        async fn traced_above(&self, id: &str, cents: i64) -> Result<i64, Error> {
            take(tx, 7, cents + self.fee).await
        }

        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.fee], database = self.pool, transaction = tx)]
        #[tracing::instrument(skip(self))]
        async fn traced_below(&self, id: &str, cents: i64) -> Result<i64, Error> {
            take(tx, 7, cents + self.fee).await
        }
    }

    struct Cents(i64);

    #[async_trait::async_trait]
    trait Service {
        async fn in_a_trait(&self, id: &str, cents: Cents) -> Result<i64, Error>;
        async fn traced_in_a_trait(&self, id: &str, cents: i64, unused: u8) -> Result<i64, Error>;
    }

    #[async_trait::async_trait]
    impl Service for Shop {
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.fee], database = self.pool, transaction = tx)]
        #[tracing::instrument(skip_all)]
        async fn in_a_trait(&self, id: &str, Cents(cents): Cents) -> Result<i64, Error> {
            take(tx, 7, cents + self.fee).await
        }

        #[tracing::instrument(skip_all)]
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.fee], database = self.pool, transaction = tx)]
        async fn traced_in_a_trait(&self, id: &str, cents: i64, _: u8) -> Result<i64, Error> {
            take(tx, 7, cents + self.fee).await
        }
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = tx)]
    async fn free(db: &SqlitePool, id: &str, cents: i64, note: Option<&str>) -> Result<i64, Error> {
        take(tx, 7, cents + 5).await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [repository.take()], database = repository.pool, transaction = tx)]
    async fn field(repository: &Repository, id: &str, cents: i64) -> Result<i64, Error> {
        repository.take(tx, cents + 5).await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [state.accounts, state.fee], database = state.pool, transaction = tx)]
    async fn handler(
        State(state): State<Arc<Shop>>,
        id: IdempotencyKey,
        Json(cents): Json<i64>,
    ) -> Result<Json<i64>, Error> {
        Ok(Json(state.accounts.take(tx, cents + state.fee).await?))
    }

    const SHAPES: i64 = 10;

    async fn call(shape: i64, db: &SqlitePool, id: &str, cents: i64) -> Result<i64, Error> {
        let (mut shop, key) = (Shop::new(db), id.parse().unwrap());
        let call: BoxFuture<'_, _> = match shape {
            0 => Box::pin(shop.other_fields(&key, cents)),
            1 => Box::pin(shop.getter(id, cents)),
            2 => Box::pin(shop.mutable(id, cents)),
            3 => Box::pin(shop.traced_above(id, cents)),
            4 => Box::pin(shop.traced_below(id, cents)),
            5 => shop.in_a_trait(id, Cents(cents)),
            6 => shop.traced_in_a_trait(id, cents, 0),
            7 => Box::pin(free(db, id, cents, None)),
            8 => Box::pin(field(&shop.accounts, id, cents)),
            _ => {
                let response = handler(State(Arc::new(Shop::new(db))), key.clone(), Json(cents));
                Box::pin(async { Ok(response.await?.0) })
            }
        };
        alone().scope(call).await
    }

    #[tokio::test]
    async fn each_shape_pays_once_replays_the_others_and_compares_its_amount() {
        let db = accounts().await;
        for first in 0..SHAPES {
            let (id, balance) = (first.to_string(), 100_000 - 35 * (first + 1));
            for shape in (first..SHAPES).chain(0..first) {
                assert_eq!(call(shape, &db, &id, 30).await.unwrap(), balance, "{shape}");
            }
            let error = lock_error(call(first, &db, &id, 5000).await);
            assert_matches!(error, LockError::Conflict { .. });
        }
        assert_eq!(balances(&db).await, [100_000 - 35 * SHAPES, 100_000]);
    }
}

/// 0.1.14 stored these rows for the same functions with owned parameters, `db: PgPool` and `ignore = [self]`.
mod rows_of_the_release {
    use super::*;

    const ROWS: [(&str, &str); 4] = [
        (
            "buy:7:a",
            r#"1 result 2b64e529e1e465e346c324ba01ab307183090e39d0026fa00b0be4d20c574053 {"Ok":99900}"#,
        ),
        (
            "buy:7:b",
            r#"1 result 7afafed5a0de0552d37ccfbc66df6b3aedb373b298b3a8da874be176d5db582e {"Err":"Low"}"#,
        ),
        (
            "fee:may",
            r#"1 result dd6eab8fa65a0dde16732633a7eed55d0c798d47e524fb360743a2a104535d25 {"Ok":null}"#,
        ),
        (
            "tip:t",
            r#"1 result 6537868bce380a6d38df17b25afec4256b6468fb844332a63fba00cb47f6ad3d {"Ok":99998}"#,
        ),
    ];

    #[derive(Serialize)]
    struct Order {
        account: i64,
        cents: i64,
        note: Option<String>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Declined {
        Low,
    }

    impl Shop {
        #[distributed_lock(key = "account:{order.account}", once_per = "buy:{order.account}:{id}", ignore = [self.fee], database = self.pool, transaction = tx)]
        async fn buy(
            &self,
            id: &IdempotencyKey,
            order: &Order,
            till: &str,
            tags: &[u8],
            coupon: Option<&str>,
        ) -> Result<Result<i64, Declined>, Error> {
            let balance = take(tx, order.account, order.cents + self.fee).await?;
            Ok((balance >= 0).then_some(balance).ok_or(Declined::Low))
        }

        #[distributed_lock(once_per = "fee:{month}", database = self.pool, transaction = tx)]
        async fn fee(&self, month: &str) -> Result<(), Error> {
            take(tx, 7, 1).await.map(drop)
        }
    }

    #[distributed_lock(once_per = "tip:{id}", database = db, transaction = tx)]
    async fn tip(db: &SqlitePool, id: &str) -> Result<i64, Error> {
        take(tx, 8, 2).await
    }

    async fn call_each(db: &SqlitePool) -> Result<(), Error> {
        let shop = Shop::new(db);
        let buy = async |id: &str, cents, coupon| {
            let order = Order {
                account: 7,
                cents,
                note: None,
            };
            let id = id.parse().unwrap();
            shop.buy(&id, &order, "till", &[1, 2], coupon).await
        };

        assert_eq!(buy("a", 95, None).await?, Ok(99_900));
        assert_eq!(buy("b", 999_999, Some("c")).await?, Err(Declined::Low));
        shop.fee("may").await?;
        assert_eq!(tip(db, "t").await?, 99_998);
        Ok(())
    }

    #[tokio::test]
    async fn the_natural_form_stores_them() {
        let db = accounts().await;
        alone().scope(call_each(&db)).await.unwrap();

        let expected = ROWS.map(|(key, record)| (key.to_owned(), record.to_owned()));
        assert_eq!(records(&db).await, expected);
        assert_eq!(balances(&db).await, [99_899, 99_998]);
    }

    #[tokio::test]
    async fn the_natural_form_replays_them() {
        let db = accounts().await;
        for (key, record) in ROWS {
            let row = sqlx::query("INSERT INTO lock_claims_v1 VALUES ($1, 'ended', $2, $3, $3)");
            let row = row.bind(key.as_bytes()).bind(record.as_bytes());
            row.bind(i64::MAX / 2).execute(&db).await.unwrap();
        }

        alone().scope(call_each(&db)).await.unwrap();
        assert_eq!(balances(&db).await, [100_000, 100_000]);
    }
}
