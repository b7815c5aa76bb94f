async fn start(locks: LockManager, listener: TcpListener) -> anyhow::Result<()> {
    let stop = stop_signal()?;
    tokio::select! {
        biased;
        () = stop => {
            locks.shutdown(Duration::from_secs(20)).await;
            return Ok(());
        }
        migrated = tokio::spawn(run_migrations()) => migrated??,
    }

    tokio::spawn(locks.repeat(send_report));

    let server = axum::serve(listener, routes());
    locks
        .serve(|stop| server.with_graceful_shutdown(stop))
        .await?;
    Ok(())
}
