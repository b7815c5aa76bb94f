//! Stands for your own code: your authentication, your books and your card provider.
//!
//! `PROVIDER` is the address of `card_provider.rs`.

use std::time::Duration;
use std::{env, io, process};

use anyhow::{Context, Result, ensure};
use lock_runtime::transaction::create_table;
use sqlx::postgres::PgPoolOptions;
use sqlx::{PgConnection, PgPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::payment::{OtherOrder, Outcome, Payment};

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) db: PgPool,
    provider: String,
}

/// **A stand-in, which authenticates no one.** It takes the credentials as the number of the customer, so a client can pay as
/// any customer. Replace it with your own check of a session or a token.
pub(crate) fn authenticate(credentials: &str) -> Option<i64> {
    credentials.parse().ok()
}

pub(crate) fn setting(name: &str) -> Result<String> {
    env::var(name).with_context(|| format!("set the variable {name}"))
}

/// Stands for the error of your HTTP client, such as `reqwest::Error`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProviderError {
    #[error("no connection to the provider: {0}")]
    Connect(io::Error),
    #[error("no answer from the provider: {0}")]
    Answer(#[from] io::Error),
}

impl ProviderError {
    /// Whether nothing was sent.
    pub(crate) fn is_connect(&self) -> bool {
        matches!(self, Self::Connect(_))
    }
}

impl Shop {
    pub(crate) async fn from_env() -> Result<Self> {
        let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(10));
        let size = env::var("POOL_SIZE").map_or(Ok(10), |size| size.parse())?;
        let pool = pool.max_connections(size);
        let db = pool.connect(&setting("DATABASE_URL")?).await?;
        create_table(&db).await?;
        let provider = setting("PROVIDER")?;
        Ok(Self { db, provider })
    }

    /// Each customer begins with 10,000 cents.
    pub(crate) async fn balance(&self, tx: &mut PgConnection, customer: i64) -> Result<i64> {
        let sum =
            "SELECT 10000 - coalesce(sum(cents), 0)::bigint FROM bookings WHERE customer = $1";
        Ok(sqlx::query_scalar(sum).bind(customer).fetch_one(tx).await?)
    }

    /// Call no other service here, because a rollback cannot undo that call.
    pub(crate) async fn debit(&self, tx: &mut PgConnection, payment: &Payment) -> Result<Outcome> {
        let next = sqlx::query_scalar("SELECT nextval('debit_numbers')");
        let number: i64 = next.fetch_one(&mut *tx).await?;
        let outcome = Outcome::Charge(number.try_into()?);
        sqlx::query("INSERT INTO bookings VALUES ($1, $2, $3, $4)")
            .bind(&payment.id)
            .bind(payment.customer)
            .bind(payment.cents)
            .bind(serde_json::to_string(&outcome)?)
            .execute(tx)
            .await?;
        Ok(outcome)
    }

    /// Two calls can book the same charge. Commit further work together with this row, and only if the row is new.
    pub(crate) async fn book(&self, payment: &Payment, outcome: Outcome) -> Result<Outcome> {
        // The pool can return a connection with an open transaction, which a single statement would not commit.
        let mut tx = self.db.begin().await?;
        sqlx::query("INSERT INTO bookings VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING")
            .bind(&payment.id)
            .bind(payment.customer)
            .bind(payment.cents)
            .bind(serde_json::to_string(&outcome)?)
            .execute(&mut *tx)
            .await?;
        tx.commit().await?;
        Ok(outcome)
    }

    /// It compares the order, because a booking outlives the stored result.
    pub(crate) async fn booking(&self, payment: &Payment) -> Result<Option<Outcome>> {
        let find = sqlx::query_as("SELECT cents, outcome FROM bookings WHERE id = $1");
        let found: Option<(i64, String)> = find.bind(&payment.id).fetch_optional(&self.db).await?;
        let Some((cents, outcome)) = found else {
            return Ok(None);
        };
        ensure!(cents == payment.cents, OtherOrder);
        Ok(Some(serde_json::from_str(&outcome)?))
    }

    /// For at least 6 hours, the provider answers a repeated key with its first answer.
    pub(crate) async fn charge_with_key(
        &self,
        key: &str,
        payment: &Payment,
    ) -> Result<Outcome, ProviderError> {
        self.call("charge_with_key", key, payment).await
    }

    /// Each call charges the card. The id is only a reference, for a search at the provider.
    pub(crate) async fn charge(&self, payment: &Payment) -> Result<Outcome, ProviderError> {
        self.call("charge", &payment.id, payment).await
    }

    async fn call(
        &self,
        action: &str,
        id: &str,
        payment: &Payment,
    ) -> Result<Outcome, ProviderError> {
        let stream = TcpStream::connect(&self.provider).await;
        let mut stream = stream.map_err(ProviderError::Connect)?;
        let line = format!("{action} {id} {} {}\n", payment.cents, process::id());
        stream.write_all(line.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(serde_json::from_str(&answer).map_err(io::Error::from)?)
    }
}
