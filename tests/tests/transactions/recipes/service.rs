//! A replica that tests can kill. It makes the calls of `once.rs`, or with the argument `relay`, it relays the outbox.

use std::env::{args, var};

include!("pay.rs");

mod webhook {
    include!("webhook.rs");

    pub(super) async fn call(db: sqlx::PgPool) -> anyhow::Result<()> {
        on_invoice_paid(db, "a".to_owned(), 1, 5).await
    }
}

mod transfer {
    include!("transfer.rs");

    pub(super) async fn call(db: sqlx::PgPool) -> anyhow::Result<bool> {
        transfer(db, "a".to_owned(), 1, 2, 5).await
    }
}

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
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.build()?;
    lock_runtime::install(locks.clone())?;
    lock_tests::ready(&locks).await;
    let db = sqlx::PgPool::connect(&var("DATABASE_URL")?).await?;
    if args().any(|argument| argument == "relay") {
        start_relay(&locks, db);
        return std::future::pending().await;
    }
    tokio::try_join!(
        pay(db.clone(), 7, "a".to_owned(), 5),
        webhook::call(db.clone()),
        transfer::call(db),
    )?;
    Ok(())
}
