//! The statement of a cancelled call ends with its connection, although the lock that it waits for is still held.

use super::*;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::unprepared;
use lock_tests::{DEADLINE, eventually};

macro_rules! payment {
    ($name:ident, $redis:ident) => {
        #[distributed_lock(once_per = "pay:{id}", ttl = "30s", redis = $redis, database = unprepared(db), transaction = tx)]
        async fn $name(db: &PgPool, id: u8) -> Result<(), Error> {
            let update = sqlx::query("UPDATE ledger SET payment = 'paid'");
            update.persistent(false).execute(tx).await?;
            Ok(())
        }
    };
}

payment!(required, required);
payment!(optional, optional);
payment!(unused, unused);

async fn assert_statements_end(lock: &'static str, has_pooler: bool) {
    let (postgres, other) = start().await;
    let pooler = has_pooler.then(|| postgres.pooler(3));
    let url = pooler.as_ref().map_or(postgres.url(), |it| it.url.clone());
    let db = connect(&url, 3).await;
    postgres.query("INSERT INTO ledger DEFAULT VALUES");
    let mut holder = other.begin().await.unwrap();
    sqlx::query(lock).execute(&mut *holder).await.unwrap();

    let calls = async { tokio::join!(required(&db, 1), optional(&db, 2), unused(&db, 3)) };
    tokio::select! {
        ended = alone().scope(calls) => panic!("{ended:?}"),
        () = until(&postgres, WAITING, "3") => {}
    }

    eventually(2 * DEADLINE, "no statement waits", || {
        postgres.query(WAITING) == "0"
    })
    .await;
}

#[tokio::test]
async fn behind_a_locked_table() {
    assert_statements_end("LOCK ledger", false).await;
}

#[tokio::test]
async fn behind_a_locked_row_and_pgbouncer() {
    assert_statements_end("SELECT FROM ledger FOR UPDATE", true).await;
}
