use lock_runtime::{Lease, LockError, distributed_lock};

struct Order {
    id: u64,
    lease: Lease,
}

#[distributed_lock(key = "report", cron = "0 3 * * *")]
async fn cron_without_limit() {}

#[distributed_lock(key = "report", every = "1h", extend = true)]
async fn every_without_limit() {}

#[distributed_lock(key = "report", cron = "0 0 9 * * 2-6", max_hold = "1h")]
async fn ambiguous_cron() {}

#[distributed_lock(key = "order", lease = lease)]
async fn without_token() -> Result<String, LockError> {
    Ok(format!("{:?}", 0..lease.fence().unwrap_or(0)))
}

#[distributed_lock(key = "order:#id")]
async fn spring(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(keys = ["shop", "order:{{order.id}}:{order.id}"])]
async fn mustache(order: Order) -> Result<u64, LockError> {
    Ok(order.id)
}

#[distributed_lock(idempotency_key = "pay:$user:{id}", remember = "1h", request = ())]
async fn shell(user: u64, id: u64) -> Result<u64, LockError> {
    Ok(user + id)
}

// The remaining functions are correct.

#[distributed_lock(key = "report", every = "1h", ttl = "8s", extend = false)]
async fn limited_by_ttl() {}

#[distributed_lock(key = "order", lease = lease)]
async fn other_leases(order: Order) -> Result<u64, LockError> {
    Ok(order.lease.fence().unwrap_or(0) + u64::from(lease.is_lost()))
}

#[distributed_lock(key = "order", lease = lease)]
async fn shadowed_lease(leases: Vec<Lease>) -> Result<u64, LockError> {
    assert!(!lease.is_lost());
    Ok(leases.iter().map(|lease| lease.fence().unwrap_or(0) + 1).sum())
}

#[distributed_lock(keys = ["pay:#{id}", "user:id:{id}", "{{id}}:{id}", "#identity", "price:${id}", "user:id"])]
async fn real_placeholders(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

fn main() {}
