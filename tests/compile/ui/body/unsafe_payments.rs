use lock_runtime::transaction::Database;
use lock_runtime::{LockError, distributed_lock};

struct Account {
    bank: u32,
    id: u32,
}

struct Shop<D> {
    pool: D,
    account: Account,
    cents: u32,
    mailer: String,
}

type Refusable = Result<Result<u32, String>, LockError>;

fn pool_of<D>(pools: &[D], tenant: usize) -> &D {
    &pools[tenant]
}

impl<D: Database> Shop<D> {
    fn add_bonus(&self) -> u32 {
        self.cents
    }

    #[distributed_lock(once_per = "a:{self.account.bank}:{id}", ignore = [self.mailer], database = self.pool, transaction = _tx)]
    async fn uncompared(&self, id: u32) -> Result<u32, LockError> {
        drop(self.mailer.clone());
        Ok(self.cents.min(5) + self.account.bank + self.account.id + self.add_bonus())
    }

    #[distributed_lock(once_per = "b:{id}", ignore = [note.0], database = self.pool, transaction = _tx)]
    async fn field_of_another(&self, id: u32, note: (u8, u8)) -> Result<u32, LockError> {
        Ok(id)
    }

    #[distributed_lock(key = "c", database = &self.pool, transaction = _tx)]
    async fn queries_its_pool(&self) -> Result<u32, LockError> {
        Ok(self.pool.connect().await.is_ok().into())
    }

    #[distributed_lock(key = "d", database = self.pool, transaction = _tx)]
    async fn nested_result(&self) -> Refusable {
        Ok(Err("refused".into()))
    }
}

#[distributed_lock(idempotency_key = "e:{id}", remember = "1h")]
async fn without_request(id: u32) -> Result<u32, LockError> {
    Ok(id)
}

struct Ledger<D> {
    pool: std::sync::Arc<D>,
}

impl<D> std::ops::Deref for Ledger<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.pool
    }
}

impl<D: Database> Ledger<D> {
    fn book(&self) -> u32 {
        1
    }

    #[distributed_lock(key = "k", database = self, transaction = _tx)]
    async fn is_its_pool(&self) -> Result<u32, LockError> {
        Ok(self.book())
    }
}

// The remaining functions are correct.

impl<D: Database> Ledger<D> {
    #[distributed_lock(key = "l", database = self.pool, transaction = _tx)]
    async fn names_its_pool(&self) -> Result<u32, LockError> {
        Ok(self.book())
    }
}

impl<D: Database> Shop<D> {
    #[distributed_lock(once_per = "f:{self.account.id}:{id}", ignore = [self.cents, self.add_bonus()], database = self.pool, transaction = _tx)]
    async fn listed(&self, id: u32) -> Result<u32, LockError> {
        Ok(self.cents + self.account.id + self.add_bonus())
    }

    #[distributed_lock(once_per = "g:{id}", ignore = [self], database = self.pool, transaction = _tx)]
    async fn unchecked(&self, id: u32) -> Result<u32, LockError> {
        Ok(self.cents)
    }
}

#[distributed_lock(key = "h", database = pool_of(pools, tenant), transaction = _tx)]
async fn looked_up(pools: &[impl Database], tenant: usize) -> Result<bool, LockError> {
    Ok(tenant == 0)
}

#[distributed_lock(key = "i", database = pools[tenant], transaction = _tx)]
async fn indexed<D: Database>(pools: &[D], tenant: usize, audit: D) -> Result<bool, LockError> {
    Ok(tenant == 0 && audit.connect().await.is_ok())
}

#[distributed_lock(key = "provider", permits = 2)]
#[distributed_lock(key = "j", database = db, transaction = _tx)]
async fn stacked(db: impl Database) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
