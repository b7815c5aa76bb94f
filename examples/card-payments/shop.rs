//! A stand-in for your own code: authentication, settings, and the state that your handlers share.
//!
//! `PROVIDER` is the address of `card_provider.rs`.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use lock_runtime::transaction::create_table;
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::sync::Semaphore;

use crate::provider::Provider;

/// How long a call waits for a connection, including the time to open one. It is below `wait`, so that payments
/// still commit when the pool is overloaded. It must also cover the queue that `PAYMENTS_PER_CONNECTION` allows, or a
/// charged payment is left to the recovery job.
const POOL_TIMEOUT: Duration = Duration::from_secs(3);

/// Replaces `POOL_TIMEOUT` during the setup, when no client is waiting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// How many payments of each kind (card or debit) may run concurrently per database connection.
///
/// A card payment waits for the pool three times before the charge and twice after it, so without a limit, an overload
/// would make payments fail after the card was charged. A payment keeps its slot while it waits for the provider, so
/// raise the limit if yours is slow.
const PAYMENTS_PER_CONNECTION: u32 = 10;

/// The maximum number of payments that the recovery job runs concurrently on one replica.
const MAX_CONCURRENT_RECOVERIES: usize = 100;

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) db: PgPool,
    pub(crate) provider: Provider,
    pub(crate) card_slots: Arc<Semaphore>,
    /// Debits have their own limit, so that a slow card provider cannot block them.
    pub(crate) debit_slots: Arc<Semaphore>,
    pub(crate) recovery_slots: Arc<Semaphore>,
}

/// **A stand-in that authenticates no one.** It reads the credentials as the customer's number, so a client can pay as
/// any customer. Replace it with your own session or token check.
pub(crate) fn authenticate(credentials: &str) -> Option<i64> {
    credentials.parse().ok()
}

pub(crate) fn setting(name: &str) -> Result<String> {
    env::var(name).with_context(|| format!("set the variable {name}"))
}

impl Shop {
    pub(crate) async fn from_env() -> Result<Self> {
        let url = setting("DATABASE_URL")?;
        let startup = PgPoolOptions::new().acquire_timeout(STARTUP_TIMEOUT);
        let startup = startup.connect(&url).await?;
        create_table(&startup).await?;
        startup.close().await;
        let size = env::var("POOL_SIZE").map_or(Ok(10), |size| size.parse())?;
        let pool = PgPoolOptions::new().acquire_timeout(POOL_TIMEOUT);
        let db = pool.max_connections(size).connect_lazy(&url)?;
        Ok(Self {
            provider: Provider::new(&setting("PROVIDER")?)?,
            card_slots: Arc::new(Semaphore::new(slot_count(&db).try_into()?)),
            debit_slots: Arc::new(Semaphore::new(slot_count(&db).try_into()?)),
            recovery_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_RECOVERIES)),
            db,
        })
    }

    /// Waits for all payments that clients have started, including those whose client has disconnected.
    pub(crate) async fn until_idle(&self) -> Result<()> {
        for slots in [&self.card_slots, &self.debit_slots] {
            drop(slots.acquire_many(slot_count(&self.db)).await?);
        }
        Ok(())
    }
}

fn slot_count(db: &PgPool) -> u32 {
    db.options().get_max_connections() * PAYMENTS_PER_CONNECTION
}
