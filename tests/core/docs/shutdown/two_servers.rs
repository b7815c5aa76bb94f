async fn run(locks: LockManager, listener: TcpListener, queue: Queue) -> anyhow::Result<()> {
    let server = axum::serve(listener, routes());

    tokio::try_join!(
        locks.serve(|stop| server.with_graceful_shutdown(stop)),
        locks.serve(|stop| consume(queue, stop)),
    )?;
    Ok(())
}
