//! Buys a cart for each line `CUSTOMER ID SEAT…`, and prints its outcome. With `control`, it locks no seat.

use lock_runtime::{IdempotencyKey, LockError, distributed_lock};
use sqlx::{PgPool, query, query_scalar};

#[derive(Debug, thiserror::Error)]
enum PayError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
}

include!("cart.rs");

#[distributed_lock(once_per = "control:{customer}:{id}", database = db, transaction = tx)]
async fn buy_without_loop(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
    seats: Vec<i64>,
) -> Result<Result<(), SeatTaken>, PayError> {
    let taken = query_scalar("SELECT seat FROM tickets WHERE seat = ANY($1)").bind(&seats);
    if let Some(seat) = taken.fetch_optional(&mut *tx).await? {
        return Ok(Err(SeatTaken(seat)));
    }
    let insert = query("INSERT INTO tickets SELECT 1, unnest($1), $2");
    insert.bind(&seats).bind(customer).execute(tx).await?;
    Ok(Ok(()))
}

pub(super) async fn serve(db: &PgPool, is_control: bool) -> anyhow::Result<()> {
    for line in std::io::stdin().lines() {
        let numbers: Result<Vec<i64>, _> = line?.split(' ').map(str::parse).collect();
        let numbers = numbers?;
        let [customer, id, ref seats @ ..] = *numbers else {
            anyhow::bail!("a line needs a customer and an id");
        };

        let id = format!("order-{id}").parse()?;
        let bought = if is_control {
            buy_without_loop(db.clone(), customer, id, seats.to_vec()).await
        } else {
            buy_seats(db.clone(), customer, id, 1, seats.iter().copied().collect()).await
        };
        match bought {
            Ok(Ok(())) => println!("sold"),
            Ok(Err(SeatTaken(seat))) => println!("taken {seat}"),
            Err(error) => println!("failed: {error}"),
        }
    }
    Ok(())
}
