use std::rc::Rc;

use axum::extract::Path;
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "a")]
async fn parameter(_: Path<u8>, count: Rc<u8>) -> Result<u8, LockError> {
    Ok(*count)
}

#[distributed_lock(key = "b")]
async fn output(_: Path<u8>) -> Result<Rc<u8>, LockError> {
    Ok(Rc::new(1))
}

#[distributed_lock(key = "c", on_cancel = stop)]
async fn corrected(_: Path<u8>, count: Rc<u8>) -> Result<Rc<u8>, LockError> {
    Ok(count)
}

fn main() {}
