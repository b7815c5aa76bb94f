//! One call of the payment, the webhook and the transfer. Tests and `service.rs` must make the same calls.

pub(crate) mod pay {
    include!("debit.rs");

    pub(crate) async fn call(db: sqlx::PgPool) -> anyhow::Result<()> {
        assert!(charge(db, 7, "a".parse()?, 5).await?.is_ok());
        Ok(())
    }

    /// A program can contain the debit only once, so other tests call it through this function.
    pub(crate) async fn charge(
        db: PgPool,
        customer: i64,
        id: IdempotencyKey,
        cents: u32,
    ) -> anyhow::Result<Result<(), String>> {
        let outcome = debit(db, customer, id, cents).await?;
        Ok(outcome.map_err(|reason| format!("{reason:?}")))
    }
}

pub(crate) mod webhook {
    include!("webhook.rs");

    pub(crate) async fn call(db: sqlx::PgPool) -> anyhow::Result<()> {
        deliver(db, "a", "payment").await
    }

    /// Calls the function a second time for the event of [`call`].
    #[cfg(test)]
    pub(crate) async fn other_invoice(db: sqlx::PgPool) -> anyhow::Result<()> {
        on_invoice_paid(db, "a".to_owned(), "payment".to_owned(), 2, 5).await
    }

    pub(crate) async fn deliver(
        db: sqlx::PgPool,
        event: &str,
        payment: &str,
    ) -> anyhow::Result<()> {
        on_invoice_paid(db, event.to_owned(), payment.to_owned(), 1, 5).await
    }
}

pub(crate) mod transfer {
    use lock_runtime::{IdempotencyKey, LockError, distributed_lock};
    use sqlx::{PgPool, query};

    /// The error type of `bank.rs`, whose debit cannot be in one program with the README's.
    #[derive(Debug, thiserror::Error)]
    enum PayError {
        #[error(transparent)]
        Lock(#[from] LockError),
        #[error(transparent)]
        Sql(#[from] sqlx::Error),
    }

    include!("transfer.rs");

    pub(crate) async fn send(
        db: sqlx::PgPool,
        id: &str,
        from: i64,
        to: i64,
        cents: u32,
    ) -> anyhow::Result<bool> {
        match transfer(db, id.parse()?, from, to, cents).await {
            Err(PayError::Lock(error)) => Err(error.into()),
            decided => Ok(decided?.is_ok()),
        }
    }

    pub(crate) async fn call(db: sqlx::PgPool) -> anyhow::Result<()> {
        assert!(send(db, "a", 1, 2, 5).await?);
        Ok(())
    }
}
