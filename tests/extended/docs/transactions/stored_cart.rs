use std::collections::BTreeMap;

/// The quantity of each item.
type Lines = BTreeMap<i64, i32>;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum CartDeclined {
    Empty,
    Changed,
    SoldOut(i64),
}

/// Returns the cart's version, and raises it.
/// Call this first in each transaction that edits the cart.
async fn raise_version(tx: &mut PgConnection, customer: i64) -> sqlx::Result<i64> {
    query_scalar(
        "INSERT INTO cart_versions VALUES ($1, 1)
         ON CONFLICT (customer) DO UPDATE SET version = cart_versions.version + 1
         RETURNING version - 1",
    )
    .bind(customer)
    .fetch_one(tx)
    .await
}

/// Returns the id of the order.
#[distributed_lock(
    keys = ["customer:{customer}", for item in lines.keys() { "item:{item}" }],
    once_per = "checkout:{customer}:{id}",
    ignore = [lines],
    database = db,
    transaction = tx,
)]
async fn check_out(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
    lines: Lines,
    version: i64,
) -> Result<Result<i64, CartDeclined>, PayError> {
    let current = raise_version(tx, customer).await?;
    if version != current {
        return Ok(Err(CartDeclined::Changed));
    }

    let taken = query_as("DELETE FROM cart_lines WHERE customer = $1 RETURNING item, quantity")
        .bind(customer)
        .fetch_all(&mut *tx)
        .await?;
    if taken.is_empty() {
        return Ok(Err(CartDeclined::Empty));
    }
    if Lines::from_iter(taken) != lines {
        return Ok(Err(CartDeclined::Changed));
    }

    let order = query_scalar("INSERT INTO orders (customer) VALUES ($1) RETURNING id")
        .bind(customer)
        .fetch_one(&mut *tx)
        .await?;

    for (&item, &quantity) in &lines {
        let update = query("UPDATE items SET stock = stock - $2 WHERE id = $1 AND stock >= $2")
            .bind(item)
            .bind(quantity)
            .execute(&mut *tx)
            .await?;
        if update.rows_affected() == 0 {
            return Ok(Err(CartDeclined::SoldOut(item)));
        }

        query("INSERT INTO order_lines VALUES ($1, $2, $3)")
            .bind(order)
            .bind(item)
            .bind(quantity)
            .execute(&mut *tx)
            .await?;
    }
    Ok(Ok(order))
}

/// Your handler calls this, with the version that the client has sent.
async fn buy_cart(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
    version: i64,
) -> Result<Result<i64, CartDeclined>, PayError> {
    let lines = query_as("SELECT item, quantity FROM cart_lines WHERE customer = $1")
        .bind(customer)
        .fetch_all(&db)
        .await?;

    // Make the call even if the cart is empty, because a retry finds it empty.
    check_out(db, customer, id, Lines::from_iter(lines), version).await
}
