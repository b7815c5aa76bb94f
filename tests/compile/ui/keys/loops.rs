//! Invalid loops in `keys`.
#![allow(unused_variables)]
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(keys = [for seat in &seats { "seat:{show}" }])]
async fn without_item(show: u8, seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "{seat}" }])]
async fn without_text(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { format!("seat:{seat}") }])]
async fn with_expression(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "seat:{seat}"; "row:{seat}" }])]
async fn with_two_templates(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "seat:#show:{seat}" }])]
async fn with_foreign_placeholder(show: u8, seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = seats.first())]
async fn expression(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = for seat in &seats { "seat:{seat}" })]
async fn without_list(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = for seat in &seats { "seat:{seat}" })]
async fn one_key(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }], remember = "1h", request = &seats, database = db, transaction = tx)]
async fn result_under_item(db: (), seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }], once_per = "seat:{id}", database = db, transaction = tx)]
async fn result_under_same_template(db: (), id: u8, seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [for seat in seats { "seat:{seat}" }])]
async fn without_collection(seats: u8) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = [seats])]
async fn collection_as_key(seats: Vec<u8>) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
