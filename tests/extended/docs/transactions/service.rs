//! A replica that tests can kill. It makes the calls of `calls.rs`, relays the outbox with the argument `relay`,
//! sells carts with `carts` or `stored-carts`, or repeats a job with `nightly`.

mod box_office;
mod calls;
mod cart_shop;
mod nightly;

use calls::{pay, transfer, webhook};
use std::env::{args, var};

include!("outbox.rs");

async fn publish(id: i64, message: &str) -> anyhow::Result<()> {
    println!("{id}");
    if message == "hangs" {
        std::future::pending::<()>().await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    if args().any(|argument| argument == "nightly") {
        return nightly::serve(&var("DATABASE_URL")?).await;
    }
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.build()?;
    lock_runtime::install(locks.clone())?;
    lock_tests::ready(&locks).await;
    let db = sqlx::PgPool::connect(&var("DATABASE_URL")?).await?;
    if args().any(|argument| argument == "relay") {
        start_relay(&locks, db);
        return std::future::pending().await;
    }
    let is_control = args().any(|argument| argument == "control");
    if args().any(|argument| argument == "carts") {
        return box_office::serve(&db, is_control).await;
    }
    if args().any(|argument| argument == "stored-carts") {
        return cart_shop::serve(&db, is_control).await;
    }
    tokio::try_join!(
        pay::call(db.clone()),
        webhook::call(db.clone()),
        transfer::call(db),
    )?;
    Ok(())
}
