use lock_runtime::{IdempotencyKey, LockError, distributed_lock};
use sqlx::{PgPool, query, query_scalar};

#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum Declined {
    LowBalance,
}

#[derive(Debug, thiserror::Error)]
enum PayError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Sql(#[from] sqlx::Error),
}

#[derive(Clone)]
struct Bank {
    pool: PgPool,
}

impl Bank {
    #[distributed_lock(
        key = "account:{customer}",         // one debit per account at a time
        once_per = "debit:{customer}:{id}", // a retry gets the first result
        database = self.pool,
        transaction = tx,
    )]
    async fn debit(
        &self,
        customer: i64,
        id: &IdempotencyKey,
        cents: u32,
    ) -> Result<Result<i64, Declined>, PayError> {
        query("INSERT INTO debits (customer, idempotency_key) VALUES ($1, $2)")
            .bind(customer)
            .bind(id.as_str())
            .execute(&mut *tx)
            .await?;

        let balance = query_scalar(
            "UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2 RETURNING cents",
        )
        .bind(customer)
        .bind(i64::from(cents))
        .fetch_optional(&mut *tx)
        .await?;
        Ok(balance.ok_or(Declined::LowBalance))
    }
}
