//! Buys the stored cart for each line `CUSTOMER ID VERSION`, and prints its outcome.

use lock_runtime::{IdempotencyKey, LockError, distributed_lock};
use sqlx::{PgConnection, PgPool, query, query_as, query_scalar};

#[derive(Debug, thiserror::Error)]
enum PayError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
}

include!("stored_cart.rs");

/// The control, which trusts the lines that were read before the call.
#[distributed_lock(key = "customer:{customer}", once_per = "trusting:{customer}:{id}", wait = "1m", database = db, transaction = tx)]
async fn check_out_without_reading(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
) -> Result<Result<i64, CartDeclined>, PayError> {
    let empty = query("DELETE FROM cart_lines WHERE customer = $1");
    empty.bind(customer).execute(&mut *tx).await?;
    let order = query_scalar("INSERT INTO orders (customer) VALUES ($1) RETURNING id");
    Ok(Ok(order.bind(customer).fetch_one(tx).await?))
}

async fn buy_without_second_read(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
) -> Result<Result<i64, CartDeclined>, PayError> {
    let lines = query("SELECT FROM cart_lines WHERE customer = $1").bind(customer);
    if lines.fetch_all(&db).await?.is_empty() {
        return Ok(Err(CartDeclined::Empty));
    }
    check_out_without_reading(db, customer, id).await
}

pub(super) async fn serve(db: &PgPool, is_control: bool) -> anyhow::Result<()> {
    for line in std::io::stdin().lines() {
        let line = line?;
        let [customer, id, version] = line.split(' ').collect::<Vec<_>>()[..] else {
            anyhow::bail!("a line needs a customer, an id and a version");
        };

        let (db, customer, id) = (db.clone(), customer.parse()?, id.parse()?);
        let bought = if is_control {
            buy_without_second_read(db, customer, id).await
        } else {
            buy_cart(db, customer, id, version.parse()?).await
        };
        match bought {
            Ok(Ok(order)) => println!("order {order}"),
            Ok(Err(decline)) => println!("{decline:?}"),
            Err(PayError::Lock(error)) if error.http_status() == 422 => println!("422"),
            Err(error) => println!("failed: {error}"),
        }
    }
    Ok(())
}
