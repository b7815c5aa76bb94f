use lock_runtime::transaction::Database;
use lock_runtime::{IdempotencyKey as Key, LockError, distributed_lock};
use std::pin::Pin;
use std::sync::Arc;

struct Pool;
static POOL: Pool = Pool;
type Done = Result<(), LockError>;

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
async fn uses_the_pool(db: Pool, id: u64) -> Done {
    charge_fee(tx, Fee { pool: &db }).await
}

struct Bank(Pool);

impl Bank {
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn uses_self(self: Arc<Self>, id: u64) -> Done {
        self.charge_fee(tx).await
    }
}

#[async_trait::async_trait]
trait Service {
    async fn uses_self_in_a_trait(self: Arc<Self>, id: u64) -> Done;
}

#[async_trait::async_trait]
impl Service for Bank {
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn uses_self_in_a_trait(self: Arc<Self>, id: u64) -> Done {
        self.charge_fee(tx).await
    }
}

#[distributed_lock(once_per = "pay:{id}", database = POOL, transaction = tx)]
async fn static_pool(id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", database = pools[shard], transaction = tx)]
async fn two_parameters(pools: Vec<Pool>, shard: usize, id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
async fn borrows(db: Pool, id: &str) -> Done {}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
async fn returns_nothing(db: Pool, id: u64) {}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
fn has_statements(db: Pool, id: u64) -> Pin<Box<dyn Future<Output = Done>>> {
    let pool = &db;
    Box::pin(async move { Ok(()) })
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
#[distributed_lock(key = "account")]
async fn stacked_above(db: impl Database + Send + 'static, id: u64) -> Done {
    Ok(())
}

#[distributed_lock(key = "account")]
#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn stacked_below(db: Pool, id: u64) -> Done {
    Ok(())
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn returns_bool(db: impl Database + Send + 'static, id: u64) -> Result<bool, LockError> {
    Ok(false)
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn foreign_error(db: impl Database + Send + 'static, id: u64) -> Result<(), String> {
    Ok(())
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn not_serializable(db: impl Database + Send + 'static, id: u64, mailer: Pool) -> Done {
    Ok(())
}

#[distributed_lock(once_per = "pay:{customer}", database = db, transaction = _tx)]
async fn aliased_key(db: impl Database + Send + 'static, customer: u64, id: Key) -> Done {
    Ok(())
}

fn main() {}
