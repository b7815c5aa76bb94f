//! A service replica that runs the recipe in a child process.
//!
//! The test acts as its mail provider: the replica prints `send RECIPIENT`, and reads the response from standard input.

use std::env::var;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

include!("../mailing.rs");

async fn send_mail(recipient: i64) -> anyhow::Result<()> {
    println!("send {recipient}");
    let response = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
    let response = response.await?.expect("the test is still running")?;
    assert_ne!(response, "panic");
    if response == "refused" {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        return Err(anyhow::Error::new(refused).context(NotReached));
    }
    anyhow::ensure!(response == "accepted", response);
    Ok(())
}

/// 00:30 in Berlin is still the previous day in UTC.
#[distributed_lock(key = "cron:early-mailing", ttl = "10s", cron = "30 0 * * *", zone = "Europe/Berlin", lease = lease, max_hold = "30d")]
async fn early_mailing(db: PgPool) -> anyhow::Result<()> {
    mail_all(&db, lease).await
}

/// Repeats the job until `SIGTERM`, with a clock that starts at the Unix timestamp in `NOW`.
pub(super) async fn run(job: &str) -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let now = UNIX_EPOCH + Duration::from_secs(var("NOW")?.parse()?);
    let began = Instant::now();
    let builder = lock_tests::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.wall_clock(move || now + began.elapsed()).build()?;
    let db = PgPool::connect(&var("DATABASE_URL")?).await?;
    tokio::spawn(match job {
        "mailing" => locks.repeat(move || mailing(db.clone())),
        "early_mailing" => locks.repeat(move || early_mailing(db.clone())),
        _ => anyhow::bail!("unknown job: {job}"),
    });
    terminate.recv().await;
    let grace = Duration::from_millis(var("GRACE_MS")?.parse()?);
    // `join!` polls the shutdown first, so it has begun when the line is printed.
    tokio::join!(biased; locks.shutdown(grace), async { println!("shutting down") });
    Ok(())
}
