//! A service replaces its own idempotency table with `once_per`, by the steps in `docs/operations/rollouts.md`.

use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use sqlx::{PgConnection, query, query_as, query_scalar};

#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
enum Response {
    Balance(i64),
    LowBalance,
}

/// The three steps, which are also what the old code does. The stored response is the balance, or -1 for a refusal.
async fn debit_once(tx: &mut PgConnection, id: i32, cents: i64) -> anyhow::Result<Response> {
    let insert = query("INSERT INTO requests VALUES ($1, $2) ON CONFLICT DO NOTHING");
    let inserted = insert.bind(id).bind(cents).execute(&mut *tx).await?;

    let response = if inserted.rows_affected() == 0 {
        let read = query_as("SELECT cents, response FROM requests WHERE id = $1");
        let (first, response): (i64, Option<i64>) = read.bind(id).fetch_one(tx).await?;
        anyhow::ensure!(first == cents, "the request differs");
        response.ok_or_else(|| anyhow::anyhow!("the request is unfinished"))?
    } else {
        let update = "UPDATE accounts SET cents = cents - $1 WHERE cents >= $1 RETURNING cents";
        let balance = query_scalar(update).bind(cents).fetch_optional(&mut *tx);
        let response = balance.await?.unwrap_or(-1);
        let store = query("UPDATE requests SET response = $2 WHERE id = $1");
        store.bind(id).bind(response).execute(tx).await?;
        response
    };

    Ok(match response {
        -1 => Response::LowBalance,
        balance => Response::Balance(balance),
    })
}

/// An old replica takes no lock, and does not know `lock_claims_v1`.
async fn old(db: &PgPool, id: i32, cents: i64) -> anyhow::Result<Response> {
    let mut tx = db.begin().await?;
    let response = debit_once(&mut tx, id, cents).await?;
    tx.commit().await?;
    Ok(response)
}

async fn new(db: &PgPool, id: i32, cents: i64) -> anyhow::Result<Response> {
    #[distributed_lock(key = "account:7", once_per = "debit:{id}", ttl = "30s", wait = "1m", database = db, transaction = tx)]
    async fn debit(db: &PgPool, id: i32, cents: i64) -> anyhow::Result<Response> {
        debit_once(tx, id, cents).await
    }

    alone().scope(debit(db, id, cents)).await
}

async fn bank() -> (Postgres, PgPool) {
    let (postgres, db) = super::account_with_100_cents().await;
    postgres.query("CREATE TABLE requests (id int PRIMARY KEY, cents bigint, response bigint)");
    (postgres, db)
}

#[tokio::test]
async fn a_retry_on_the_other_version_gets_the_first_response() {
    let (postgres, db) = bank().await;
    assert_eq!(old(&db, 1, 10).await.unwrap(), Response::Balance(90));
    assert_eq!(new(&db, 2, 10).await.unwrap(), Response::Balance(80));
    assert_eq!(old(&db, 3, 500).await.unwrap(), Response::LowBalance);
    assert_eq!(new(&db, 4, 500).await.unwrap(), Response::LowBalance);
    postgres.query("UPDATE accounts SET cents = 1000");

    assert_eq!(new(&db, 1, 10).await.unwrap(), Response::Balance(90));
    assert_eq!(old(&db, 2, 10).await.unwrap(), Response::Balance(80));
    assert_eq!(new(&db, 3, 500).await.unwrap(), Response::LowBalance);
    assert_eq!(old(&db, 4, 500).await.unwrap(), Response::LowBalance);
    assert_eq!(postgres.query(super::BALANCE), "1000");
}

#[tokio::test]
async fn an_unfinished_or_different_request_stores_no_result() {
    let (postgres, db) = bank().await;
    postgres.query("INSERT INTO requests VALUES (1, 10)");
    let error = new(&db, 1, 10).await.unwrap_err();
    assert_eq!(error.to_string(), "the request is unfinished");

    postgres.query("UPDATE requests SET response = 90");
    let error = new(&db, 1, 20).await.unwrap_err();
    assert_eq!(error.to_string(), "the request differs");
    assert_eq!(new(&db, 1, 10).await.unwrap(), Response::Balance(90));
    assert_eq!(postgres.query(super::BALANCE), "100");
}

#[tokio::test]
async fn a_new_replica_waits_for_a_request_that_an_old_one_is_processing() {
    let (postgres, db) = bank().await;
    let mut running = db.begin().await.unwrap();
    let first = debit_once(&mut running, 1, 10).await.unwrap();

    let (retry, ()) = tokio::join!(new(&db, 1, 10), async {
        until(&postgres, WAITING, "1").await;
        running.commit().await.unwrap();
    });

    assert_eq!(retry.unwrap(), first);
    assert_eq!(postgres.query(super::BALANCE), "90");
}

#[tokio::test]
async fn both_versions_get_each_request_at_the_same_time() {
    let (postgres, db) = bank().await;
    let both = async |id| tokio::try_join!(old(&db, id, 3), new(&db, id, 3)).unwrap();
    for (old, new) in join_all((0..20).map(both)).await {
        assert_eq!(old, new);
    }
    assert_eq!(postgres.query(super::BALANCE), "40");
}
