async fn consume(queue: Queue, mut stop: StopSignal) -> anyhow::Result<()> {
    loop {
        let message = tokio::select! {
            biased;
            () = &mut stop => return Ok(()),
            message = queue.receive() => message?,
        };

        if let Err(error) = process(&message).await {
            tracing::warn!("message failed: {error:#}");
            queue.reject(message).await?;
            sleep(Duration::from_secs(1)).await; // an outage must not spin through the queue
        } else {
            queue.acknowledge(message).await?;
        }
    }
}
