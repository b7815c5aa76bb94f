use std::panic::AssertUnwindSafe;
use std::time::UNIX_EPOCH;

use anyhow::{anyhow, ensure};
use futures_util::FutureExt;
use lock_runtime::{Lease, distributed_lock};
use sqlx::PgPool;

/// `send_mail` returns this only if its request cannot have reached the provider.
#[derive(Debug, thiserror::Error)]
#[error("the mail provider was not reached")]
struct NotReached;

#[distributed_lock(
    key = "cron:mailing",
    ttl = "10s",
    max_hold = "45m",
    cron = "0 9 * * *",
    zone = "Europe/Berlin",
    lease = lease,
)]
async fn mailing(db: PgPool) -> anyhow::Result<()> {
    mail_all(&db, lease).await
}

async fn mail_all(db: &PgPool, lease: &Lease) -> anyhow::Result<()> {
    let due = lease.due().expect("a cron job has a due time");
    // The time zone must be that of the job.
    let day: String = sqlx::query_scalar(
        "SELECT to_char(to_timestamp($1) AT TIME ZONE 'Europe/Berlin', 'YYYY-MM-DD')",
    )
    .bind(due.duration_since(UNIX_EPOCH)?.as_secs_f64())
    .fetch_one(db)
    .await?;

    let recipients: Vec<i64> = sqlx::query_scalar("SELECT id::bigint FROM recipients ORDER BY id")
        .fetch_all(db)
        .await?;

    let mut failures_in_a_row = 0;
    for &recipient in &recipients {
        // During a deploy, stop between two mails, and let another replica continue.
        ensure!(
            !lease.is_shutting_down(),
            "stopped before recipient {recipient}"
        );

        // The claim must commit before the mail is sent, so do not wrap this in a transaction.
        let Some(claimed_at) = claim(db, &day, recipient).await? else {
            continue;
        };

        let sent = AssertUnwindSafe(send_mail(recipient)).catch_unwind().await;
        if let Err(error) = sent.unwrap_or_else(|_panic| Err(anyhow!("it panicked"))) {
            tracing::error!(recipient, "sending failed: {error:#}");
            // After any other error, keep the claim, because the mail may have been accepted.
            if error.is::<NotReached>() {
                withdraw(db, &day, recipient, &claimed_at).await?;
            }
            failures_in_a_row += 1;
            ensure!(
                failures_in_a_row < 3,
                "three mails in a row failed; check the mail provider"
            );
            continue;
        }

        failures_in_a_row = 0;
        confirm(db, &day, recipient).await?;
    }

    ensure_all_sent(db, &day, &recipients).await
}

/// Returns the claim's timestamp, or `None` if the mail was already claimed.
async fn claim(db: &PgPool, day: &str, recipient: i64) -> sqlx::Result<Option<String>> {
    sqlx::query_scalar(
        "INSERT INTO mail_claims (day, recipient) VALUES ($1::date, $2)
         ON CONFLICT (day, recipient) DO NOTHING
         RETURNING claimed_at::text",
    )
    .bind(day)
    .bind(recipient)
    .fetch_optional(db)
    .await
}

async fn withdraw(db: &PgPool, day: &str, recipient: i64, claimed_at: &str) -> sqlx::Result<()> {
    sqlx::query(
        "DELETE FROM mail_claims
         WHERE day = $1::date AND recipient = $2
           AND claimed_at = $3::timestamptz AND sent_at IS NULL",
    )
    .bind(day)
    .bind(recipient)
    .bind(claimed_at)
    .execute(db)
    .await?;
    Ok(())
}

async fn confirm(db: &PgPool, day: &str, recipient: i64) -> sqlx::Result<()> {
    sqlx::query("UPDATE mail_claims SET sent_at = now() WHERE day = $1::date AND recipient = $2")
        .bind(day)
        .bind(recipient)
        .execute(db)
        .await?;
    Ok(())
}

async fn ensure_all_sent(db: &PgPool, day: &str, recipients: &[i64]) -> anyhow::Result<()> {
    let (unconfirmed, unclaimed): (i64, i64) = sqlx::query_as(
        "SELECT
            (SELECT count(*) FROM mail_claims WHERE day = $1::date AND sent_at IS NULL),
            (SELECT count(*) FROM (
                SELECT unnest($2::bigint[])
                EXCEPT SELECT recipient FROM mail_claims WHERE day = $1::date
            ) AS unclaimed)",
    )
    .bind(day)
    .bind(recipients)
    .fetch_one(db)
    .await?;

    ensure!(
        unconfirmed == 0,
        "unconfirmed claims for {day}: {unconfirmed}; look them up at the mail provider"
    );
    ensure!(unclaimed == 0, "mails left to send for {day}: {unclaimed}");
    Ok(())
}
