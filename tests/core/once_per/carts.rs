//! A loop in `keys`, with a database.

use super::*;
use std::assert_matches;
use std::collections::HashSet;
use std::ops::Range;

const KEYS: &str =
    "SELECT string_agg(convert_from(key, 'UTF8'), ' ' ORDER BY key) FROM lock_claims_v1";

#[distributed_lock(keys = [for seat in seats.clone() { "seat:{seat}" }], once_per = "range:{id}", ttl = "30s", database = db, transaction = _tx)]
async fn range(db: &PgPool, id: u8, seats: Range<u64>) -> Result<Result<(), ()>, Error> {
    Ok(if seats.is_empty() { Err(()) } else { Ok(()) })
}

#[tokio::test]
async fn each_kind_of_transaction_claims_the_row_of_each_item() {
    let (postgres, db) = start().await;
    macro_rules! assert_claims {
        ($id:ident, $seats:ident: $([$($arguments:tt)*] => $keys:literal,)*) => {$({
            #[distributed_lock(ttl = "30s", database = db, transaction = tx, name = "cart", $($arguments)*)]
            async fn buy(db: PgPool, $id: u8, $seats: &'static [u8]) -> Result<i64, Error> {
                book(tx, &format!("{:?}", $seats), &$id.to_string()).await
            }

            postgres.query("DELETE FROM lock_claims_v1");
            alone().scope(buy(db.clone(), 1, &[2, 1, 2])).await.unwrap();
            assert_eq!(postgres.query(KEYS), $keys);
        })*};
    }

    assert_claims! { id, seats:
        [keys = [for seat in seats { "seat:{seat}" }]] => "seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], redis = optional] => "seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], once_per = "cart:{id}"] => "cart:1 seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], once_per = "cart:{id}", redis = required] => "cart:1 seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], once_per = "cart:{id}", redis = optional] => "cart:1 seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], once_per = "cart:{id}", redis = unused] => "cart:1 seat:1 seat:2",
        [keys = [for seat in seats { "seat:{seat}" }], idempotency_key = "cart:{id}", remember = "1h", request = &seats] => "cart:1 seat:1 seat:2",
        [keys = ["cart:{id}", for seat in seats { "seat:{seat}" }], remember = "1h", request = &seats] => "cart:1 seat:1 seat:2",
    }
}

#[tokio::test]
async fn an_empty_cart_can_decline_and_a_huge_one_writes_nothing() {
    let (postgres, db) = start().await;
    for seats in [0..1025, 0..u64::MAX] {
        let error = lock_error(alone().scope(range(&db, 1, seats)).await);
        assert_matches!(error, LockError::InvalidKey { .. });
    }
    assert_eq!(postgres.query(KEYS), "");

    assert_eq!(alone().scope(range(&db, 1, 0..0)).await.unwrap(), Err(()));
    assert_eq!(postgres.query(KEYS), "range:1");
    // The result key does not count.
    assert_eq!(alone().scope(range(&db, 2, 0..1024)).await.unwrap(), Ok(()));
    assert_eq!(
        postgres.query("SELECT count(*) FROM lock_claims_v1"),
        "1026"
    );
}

#[tokio::test]
async fn each_retry_with_a_hash_set_gets_the_first_result() {
    #[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }], once_per = "set:{id}", ttl = "30s", database = db, transaction = tx)]
    async fn buy(db: PgPool, id: u8, seats: HashSet<i64>) -> Result<i64, Error> {
        book(tx, "account", "cart").await
    }

    let (_postgres, db) = start().await;
    for _ in 0..20 {
        let bought = alone().scope(buy(db.clone(), 1, [1, 2, 3, 4].into())).await;
        assert_eq!(bought.unwrap(), 0);
    }
    let other = alone().scope(buy(db.clone(), 1, [1, 2, 3, 5].into())).await;
    assert_matches!(lock_error(other), LockError::Conflict { .. });
}

#[tokio::test]
async fn a_payment_whose_only_borrow_is_its_cart_runs_in_its_callers_task() {
    #[distributed_lock(keys = [for seat in seats { "seat:{seat}" }], once_per = "slice:{id}", ttl = "30s", database = db, transaction = _tx)]
    async fn buy(db: SqlitePool, id: u8, seats: &[u8]) -> Result<usize, Error> {
        Ok(seats.len())
    }

    let seats = Vec::from([1, 2]);
    let bought = alone().scope(buy(sqlite().await, 1, &seats)).await;
    assert_eq!(bought.unwrap(), 2);
}
