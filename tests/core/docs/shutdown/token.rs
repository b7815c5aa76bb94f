async fn link_token(
    stop: StopSignal,
    token: CancellationToken,
    tasks: TaskTracker,
) -> anyhow::Result<()> {
    token.run_until_cancelled(stop).await;
    token.cancel();

    tasks.close();
    timeout(Duration::from_secs(30), tasks.wait()).await?;
    Ok(())
}
