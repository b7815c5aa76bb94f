//! Each accepted pair of arguments compiles inside `tokio::spawn`. `generate/pairs.rs` writes the functions.

use std::time::{Duration, SystemTime};

use diesel_async::AsyncPgConnection;
use diesel_async::pooled_connection::{bb8, deadpool};
use lock_runtime::{LockError, LockManager, distributed_lock};

#[derive(serde::Serialize)]
pub struct Order {
    id: String,
}

impl Order {
    fn time(&self) -> Duration {
        Duration::from_secs(self.id.len() as u64)
    }

    fn due(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.time()
    }

    fn find(&self) -> Option<u64> {
        self.id.parse().ok()
    }
}

pub struct Failure(pub String);

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self(error.to_string())
    }
}

/// Takes the variables of a body, and keeps them across an `.await`.
async fn work<T>(variables: T) -> Result<Option<u64>, Failure> {
    tokio::task::yield_now().await;
    drop(variables);
    Ok(None)
}

include!(concat!(env!("OUT_DIR"), "/pairs.rs"));

/// The future of a function with `remember` is `Sync` if its body is.
pub fn shared_future() -> impl Future + Send + Sync {
    #[distributed_lock(key = "order", ttl = "8s", remember = "24h", request = ())]
    async fn pay() -> Result<u64, LockError> {
        Ok(0)
    }
    pay()
}

/// The shape of the recipe for tenants: a job whose transactions borrow the pool.
macro_rules! tenants {
    ($($name:ident: $pool:ty),+) => {$(
        pub fn $name(locks: &LockManager, db: $pool) {
            #[distributed_lock(key = "cron:billing", ttl = "10s", cron = "0 3 * * *", max_hold = "30d")]
            async fn bill_all(db: $pool) -> anyhow::Result<()> {
                bill(&db, SystemTime::UNIX_EPOCH).await
            }

            #[distributed_lock(key = "billing", ttl = "10s", max_hold = "30d", tick = night, database = db, transaction = _tx)]
            async fn bill(db: &$pool, night: SystemTime) -> anyhow::Result<()> {
                Ok(())
            }

            tokio::spawn(locks.repeat(move || bill_all(db.clone())));
        }
    )+};
}

tenants!(
    tenants_with_sqlx: sqlx::PgPool,
    tenants_with_sea_orm: sea_orm::DatabaseConnection,
    tenants_with_deadpool: deadpool::Pool<AsyncPgConnection>,
    tenants_with_bb8: bb8::Pool<AsyncPgConnection>
);
