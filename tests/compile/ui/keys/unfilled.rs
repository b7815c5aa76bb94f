//! A template inside an expression, whose placeholders would stay text.
#![allow(unused_variables)]
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = if is_guest { "session:{id}" } else { "user:{id}" })]
async fn branch(is_guest: bool, id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = match id { 0 => "everyone", _ => "user:{id}" })]
async fn arm(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = { "user:{id}" })]
async fn block(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = String::from("user:{id}"))]
async fn converted(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = ["user:{id}", if let Some(code) = &coupon { "coupon:{code}" } else { "none" }])]
async fn element(id: u64, coupon: Option<String>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(idempotency_key = { "pay:{id}" }, remember = "1h", request = ())]
async fn idempotency_key(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(once_per = String::from("pay:{id}"), database = db, transaction = tx)]
async fn once_per(db: (), id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = { let key = if is_guest { "session:{id}" } else { "user:{id}" }; key.to_owned() })]
async fn variable(is_guest: bool, id: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "{cart}:".to_owned() + id)]
async fn concatenated(id: &str) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for owner in ["user:{id}", "team:{id}"] { "cart:{owner}" }])]
async fn items(id: u64) -> Result<(), LockError> {
    Ok(())
}

const TAG: &str = "{cart}:";

#[distributed_lock(key = if is_guest { TAG.to_owned() + id } else { format!("user:{id}") })]
async fn accepted(is_guest: bool, id: &str) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
