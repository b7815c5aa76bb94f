use lock_runtime::{LockError, distributed_lock};

struct Pool;
type Done = Result<(), LockError>;

#[distributed_lock(once_per = "1h", database = db, transaction = tx)]
async fn period(db: Pool) -> Done {}

#[distributed_lock(once_per = "pay:id", database = db, transaction = tx)]
async fn no_placeholder(db: Pool, id: u64) -> Done {}

#[distributed_lock(once_per = "{id}", database = db, transaction = tx)]
async fn no_text(db: Pool, id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id:05}", database = db, transaction = tx)]
async fn specifier(db: Pool, id: u64) -> Done {}

#[distributed_lock(key = "account:{id}", once_per = "account:{id}", database = db, transaction = tx)]
async fn same_as_lock_key(db: Pool, id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}")]
async fn no_transaction(id: u64) -> Done {
    Ok(())
}

#[distributed_lock(on_busy = skip, once_per = "pay:{id}", database = db, transaction = tx)]
async fn forbidden(db: Pool, id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", request = &id, database = db, transaction = tx)]
async fn long_form(db: Pool, id: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", ignore = [nwo], database = db, transaction = tx)]
async fn unknown_parameter(db: Pool, id: u64, now: u64) -> Done {}

#[distributed_lock(once_per = "pay:{id}", ignore = now, database = db, transaction = tx)]
async fn no_list(db: Pool, id: u64, now: u64) -> Done {}

#[distributed_lock(key = "k", ignore = [now])]
async fn only_ignore(now: u64) -> Done {
    Ok(())
}

#[distributed_lock(once_per = "pay:{id}:{now}", ignore = [now], database = db, transaction = tx)]
async fn ignored_placeholder(db: Pool, id: u64, now: u64) -> Done {}

fn main() {}
