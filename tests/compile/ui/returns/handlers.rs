use lock_runtime::transaction::{Database, SharedDatabase};
use lock_runtime::{LockError, distributed_lock};

struct StatusCode;
struct Json<T>(T);
type Reply<T> = Result<Json<T>, LockError>;

#[distributed_lock(key = "k", ttl = "8s", on_cancel = finish, database = db, transaction = _tx, on_error = |_| StatusCode)]
async fn status<D: Database + Send + 'static>(db: D) -> StatusCode {
    StatusCode
}

#[distributed_lock(key = "k", ttl = "8s", database = db, transaction = _tx)]
async fn without_on_error(db: &impl Database) -> StatusCode {
    StatusCode
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = ())]
async fn alias() -> Reply<u32> {
    Ok(Json(1))
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = (), database = db)]
async fn shared<D: Database + SharedDatabase + Send + 'static>(db: D) -> Result<u32, LockError> {
    Ok(1)
}

struct PoolWithoutFeature;

#[distributed_lock(key = "k", ttl = "8s", database = db, transaction = _tx)]
async fn no_feature(db: &PoolWithoutFeature) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
