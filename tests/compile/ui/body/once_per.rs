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

impl Pool {
    fn pool(&self) -> Arc<Self> {
        Arc::new(Self)
    }
}

struct Bank(Pool);

impl Bank {
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn uses_the_field(&self, id: u64) -> Done {
        self.0.begin().await
    }

    #[distributed_lock(once_per = "pay:{id}", database = self.0.pool().clone(), transaction = tx)]
    async fn uses_the_getter(&self, id: u64) -> Done {
        self.0.insert(tx).await?;
        charge_fee(self.0.clone().pool()).await
    }

    #[distributed_lock(once_per = "pay:{self.region}:{id}", keys = ["{self.region}", "account:{self.account}"], database = self.0, transaction = tx)]
    async fn lacks_its_account(&self, id: u64) -> Done {
        self.charge_fee(tx).await
    }

    #[distributed_lock(once_per = "pay:{id}", key = "account:{self}", database = self.0, transaction = tx)]
    async fn lacks_itself(&self, id: u64) -> Done {
        self.charge_fee(tx).await
    }
}

#[async_trait::async_trait]
trait Service {
    async fn uses_the_field_in_a_trait(self: Arc<Self>, id: u64) -> Done;
    async fn hides_its_amount(&self, id: u64, cents: Cents) -> Done;
}

#[async_trait::async_trait]
impl Service for Bank {
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn uses_the_field_in_a_trait(self: Arc<Self>, id: u64) -> Done {
        charge_fee(&self.0).await
    }

    #[tracing::instrument(skip_all)]
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn hides_its_amount(&self, id: u64, Cents(cents): Cents) -> Done {
        charge_fee(tx, cents).await
    }
}

struct Cents(u32);

#[tracing::instrument]
#[distributed_lock(once_per = "pay:{id}", database = db, transaction = tx)]
async fn records_the_pool(db: Pool, id: u64) -> Done {
    charge_fee(tx).await
}

#[distributed_lock(once_per = "pay:{id}", database = POOL, transaction = tx)]
async fn static_pool(id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", database = pools[shard], transaction = tx)]
async fn two_parameters(pools: Vec<Pool>, shard: usize, id: u64) -> Done {}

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

struct Json<T>(T);

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn returns_an_option(db: &impl Database, id: u64) -> Result<Json<Option<u8>>, LockError> {
    Ok(Json(None))
}

#[distributed_lock(once_per = "pay:{id}", database = db, transaction = _tx)]
async fn unserializable_decline(db: &impl Database, id: u64) -> Result<Result<u8, Pool>, LockError> {
    Ok(Err(Pool))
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

impl Bank {
    #[tracing::instrument(skip(self))]
    #[distributed_lock(once_per = "pay:{id}", database = self.0, transaction = tx)]
    async fn skips_itself(&self, id: u64) -> Done {
        charge_fee(&self.0).await
    }
}

fn main() {}
