async fn link_token(stop: StopSignal, token: CancellationToken, tasks: TaskTracker) -> Result<()> {
    token.run_until_cancelled(stop).await;
    token.cancel();

    tasks.close();
    tasks.wait().await;
    Ok(())
}
