//! A replica that tests can kill. It makes the calls of `calls.rs`, relays the outbox with the argument `relay`, or
//! serves the debit's handler with `http`.

mod calls;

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

mod http {
    include!("bank.rs");
    include!("purchase.rs");

    pub(super) async fn serve(locks: lock_runtime::LockManager, url: &str) -> anyhow::Result<()> {
        // A busy machine can exceed the printed timeout.
        let open = || open_database(url);
        let db =
            lock_tests::eventually_async(lock_tests::DEADLINE, "the database opens", open).await;
        let app = payment_routes(db).layer(Extension(Customer(7)));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        println!("{}", listener.local_addr()?);
        let server = axum::serve(listener, app);
        locks
            .serve(|stop| server.with_graceful_shutdown(stop))
            .await?;
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.build()?;
    lock_runtime::install(locks.clone())?;
    lock_tests::ready(&locks).await;
    if args().any(|argument| argument == "http") {
        return http::serve(locks, &var("DATABASE_URL")?).await;
    }
    let db = sqlx::PgPool::connect(&var("DATABASE_URL")?).await?;
    if args().any(|argument| argument == "relay") {
        start_relay(&locks, db);
        return std::future::pending().await;
    }
    tokio::try_join!(
        pay::call(db.clone()),
        webhook::call(db.clone()),
        transfer::call(db),
    )?;
    Ok(())
}
