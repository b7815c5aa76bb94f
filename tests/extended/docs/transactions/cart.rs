use std::collections::BTreeSet;

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct SeatTaken(i64);

#[distributed_lock(
    keys = [for seat in &seats { "seat:{show}:{seat}" }],
    once_per = "tickets:{customer}:{id}",
    database = db,
    transaction = tx,
)]
async fn buy_seats(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
    show: i64,
    seats: BTreeSet<i64>,
) -> Result<Result<(), SeatTaken>, PayError> {
    let seats = Vec::from_iter(seats);
    let taken = query_scalar("SELECT seat FROM tickets WHERE show = $1 AND seat = ANY($2)")
        .bind(show)
        .bind(&seats)
        .fetch_optional(&mut *tx)
        .await?;
    if let Some(seat) = taken {
        return Ok(Err(SeatTaken(seat)));
    }

    query("INSERT INTO tickets SELECT $1, unnest($2), $3")
        .bind(show)
        .bind(&seats)
        .bind(customer)
        .execute(&mut *tx)
        .await?;
    Ok(Ok(()))
}
