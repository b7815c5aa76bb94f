#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum TransferDeclined {
    LowBalance,
    UnknownRecipient,
}

#[distributed_lock(
    keys = ["account:{from}", "account:{to}"],
    once_per = "transfer:{from}:{id}",
    database = db,
    transaction = tx,
)]
async fn transfer(
    db: PgPool,
    id: IdempotencyKey,
    from: i64,
    to: i64,
    cents: u32,
) -> Result<Result<(), TransferDeclined>, PayError> {
    query("INSERT INTO transfer_requests (sender, id) VALUES ($1, $2)")
        .bind(from)
        .bind(id.as_str())
        .execute(&mut *tx)
        .await?;

    let debit = query("UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2")
        .bind(from)
        .bind(i64::from(cents))
        .execute(&mut *tx)
        .await?;
    if debit.rows_affected() == 0 {
        return Ok(Err(TransferDeclined::LowBalance));
    }

    let credit = query("UPDATE accounts SET cents = cents + $2 WHERE id = $1")
        .bind(to)
        .bind(i64::from(cents))
        .execute(&mut *tx)
        .await?;
    if credit.rows_affected() == 0 {
        return Ok(Err(TransferDeclined::UnknownRecipient)); // rolls the debit back
    }

    Ok(Ok(()))
}
