async fn link_token(locks: &LockManager, token: CancellationToken) -> io::Result<ShutdownReport> {
    locks
        .serve(async |stop| {
            token.run_until_cancelled(stop).await;
            token.cancel();
            io::Result::Ok(())
        })
        .await
}
