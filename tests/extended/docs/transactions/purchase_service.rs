//! A replica that serves the guide's handler. The README's debit has the same template, so it needs another program.

use std::env::var;

include!("bank.rs");
include!("purchase.rs");

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.build()?;
    lock_runtime::install(locks.clone())?;
    lock_tests::ready(&locks).await;

    // A busy machine can exceed the printed timeout.
    let url = var("DATABASE_URL")?;
    let open = || open_database(&url);
    let db = lock_tests::eventually_async(lock_tests::DEADLINE, "the database opens", open).await;

    let app = payment_routes(db).layer(Extension(Customer(7)));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    let server = axum::serve(listener, app);
    locks
        .serve(|stop| server.with_graceful_shutdown(stop))
        .await?;
    Ok(())
}
