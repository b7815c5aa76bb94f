use lock_runtime::distributed_lock;
use lock_runtime::transaction::Database;

type Maybe = Option<u8>;

// `None` must not commit.
#[distributed_lock(key = "k", ttl = "8s", tick = tick, database = db, transaction = _tx, max_hold = "1h")]
async fn job(db: &impl Database, tick: u32) -> Maybe {
    None
}

fn main() {}
