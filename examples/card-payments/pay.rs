//! A card payment in three steps: open the payment, charge the card, and book the outcome. A recovery job finishes the
//! payments that are left open.
//!
//! See `docs/recipes/card-payments.md` for an explanation. Every replica must start the job, as `serve.rs` does.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use lock_runtime::{LockError, distributed_lock};
use sqlx::PgConnection;
use tokio::time::{Instant, timeout_at};

use crate::payment::{OtherOrder, Outcome, Payment};
use crate::provider::{is_rejection, nothing_was_sent};
use crate::shop::Shop;
use crate::wallet;

/// How soon after a payment is opened its charge must begin. After that, the recovery job takes over: it finishes a
/// charge that has begun, and otherwise gives up on the payment.
const BEGIN_WITHIN: Duration = Duration::from_mins(1);

/// The age from which an open payment must be resolved by hand. It is shorter than `remember`, after which the in-doubt
/// marker expires, so a missing marker no longer proves that the card was not charged.
const MAX_RECOVERABLE_AGE: Duration = Duration::from_hours(360 * 24);

pub(crate) async fn pay(shop: Shop, payment: Payment) -> Result<Outcome> {
    let row = open(&shop, &payment).await?;
    if let Some(outcome) = row.outcome {
        return Ok(outcome);
    }
    ensure!(
        row.age < MAX_RECOVERABLE_AGE,
        "a person must resolve this payment"
    );
    let mut outcome = charge_or_give_up(&shop, &payment, row.age >= BEGIN_WITHIN).await?;
    // An earlier attempt may have charged the card and lost its marker, for example because a schema tool dropped that
    // table. Ask the provider before closing the payment without a charge.
    if !row.age.is_zero() && !matches!(outcome, Outcome::Charge(_)) {
        outcome = shop
            .provider
            .find_charge(&payment)
            .await?
            .unwrap_or(outcome);
    }
    book(&shop, &payment, outcome).await
}

async fn charge_or_give_up(shop: &Shop, payment: &Payment, is_late: bool) -> Result<Outcome> {
    if is_late {
        match give_up(shop.clone(), payment.id.clone(), Marker::MayBeCharge).await {
            // A charge may have begun, so finish it.
            Err(LockError::Conflict { .. } | LockError::InDoubt { .. }) => {}
            given_up => return Ok(given_up?),
        }
    }
    match charge(shop.clone(), payment.clone(), is_late).await {
        // `Conflict` means that `give_up` has already stored its marker or result under this key.
        Err(error) if matches!(error.downcast_ref(), Some(LockError::Conflict { .. })) => {
            Ok(give_up(shop.clone(), payment.id.clone(), Marker::FromGiveUp).await?)
        }
        // The provider rejected the request. `give_up` returns `GivenUp` only if `charge` withdrew its marker, which
        // proves that no other request was sent.
        Err(error) if is_rejection(&error) => {
            match give_up(shop.clone(), payment.id.clone(), Marker::MayBeCharge).await {
                Ok(Outcome::GivenUp) => {
                    tracing::error!(payment.id, "the provider rejected the request: {error:#}");
                    Ok(Outcome::Declined)
                }
                _ => Err(error),
            }
        }
        outcome => outcome,
    }
}

/// Charges the card at most once. Add nothing to this body: each `Ok` must come from the provider,
/// because it replaces the in-doubt marker.
#[distributed_lock(
    idempotency_key = "pay:{payment.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "1m",
    name = "charge",
    remember = "365d",
    request = &payment,
    database = shop.db,
    lease = lease,
)]
async fn charge(shop: Shop, payment: Payment, is_late: bool) -> Result<Outcome> {
    match lease.point_of_no_return().await {
        Err(LockError::InDoubt { age, .. }) if age < shop.provider.may_repeat_for(&payment) => {
            return match shop.provider.send_charge(&payment).await {
                // Even a rejection proves nothing, because the first request may have charged.
                Err(error) => shop.provider.find_charge(&payment).await?.ok_or(error),
                outcome => outcome,
            };
        }
        Err(doubt @ LockError::InDoubt { .. }) => {
            return Ok(shop.provider.find_charge(&payment).await?.ok_or(doubt)?);
        }
        // The marker that `give_up` found has since been withdrawn. Its client received an error,
        // so do not charge now.
        Ok(()) if is_late => {
            lease.nothing_happened().await?;
            bail!("it is too late to begin this charge");
        }
        passed => passed?,
    }

    match shop.provider.send_charge(&payment).await {
        Err(error) if nothing_was_sent(&error) || is_rejection(&error) => {
            lease.nothing_happened().await?;
            Err(error)
        }
        outcome => outcome,
    }
}

/// What the caller knows about an in-doubt marker that `give_up` may find.
#[derive(PartialEq)]
enum Marker {
    /// It must stay, because it may come from a charge that was made without `request`, before an upgrade.
    MayBeCharge,
    /// It can be replaced, because `charge` has returned `Conflict`, which only the marker of a `give_up` causes.
    FromGiveUp,
}

/// Stores `GivenUp` as the payment's result, so that the card can no longer be charged.
///
/// This function uses the same key as `charge` but a different `request`, so whichever runs second gets `Conflict`. It
/// cannot be part of `charge`, because another call would mistake its marker for a charge and resend that charge.
#[distributed_lock(
    idempotency_key = "pay:{id}",
    ttl = "8s",
    wait = "5s",
    name = "charge",
    remember = "365d",
    request = ("give up", &id),
    database = shop.db,
    lease = lease,
)]
async fn give_up(shop: Shop, id: String, marker: Marker) -> Result<Outcome, LockError> {
    match lease.point_of_no_return().await {
        Err(LockError::InDoubt { .. }) if marker == Marker::FromGiveUp => {}
        passed => passed?,
    }
    Ok(Outcome::GivenUp)
}

/// Creates the payment's row, or returns the existing one.
///
/// If you add a check that can reject an order, put it here. Apply it only if the row's age is zero, because an older
/// row may already have a charge.
///
/// With `redis = optional`, PostgreSQL releases the row locks of an idle connection after `ttl`.
#[distributed_lock(
    key = "payment:{payment.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "20s",
    database = shop.db,
    transaction = tx,
    redis = optional,
)]
async fn open(shop: &Shop, payment: &Payment) -> Result<Row> {
    lock_row(tx, payment).await
}

#[distributed_lock(
    key = "payment:{payment.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "20s",
    database = shop.db,
    transaction = tx,
    redis = optional,
)]
async fn book(shop: &Shop, payment: &Payment, outcome: Outcome) -> Result<Outcome> {
    if let Some(first) = lock_row(tx, payment).await?.outcome {
        if matches!(outcome, Outcome::Charge(_)) && outcome != first {
            let advice =
                "charge is not booked, because its payment was closed otherwise; refund it";
            tracing::error!(payment.id, ?outcome, ?first, "{advice}");
        }
        return Ok(first);
    }
    sqlx::query("UPDATE payments SET outcome = $2 WHERE id = $1")
        .bind(&payment.id)
        .bind(serde_json::to_string(&outcome)?)
        .execute(&mut *tx)
        .await?;
    if let Outcome::Charge(_) = outcome {
        wallet::top_up(tx, payment).await?;
    }
    Ok(outcome)
}

/// The recovery job, which retries the open payments that are due. Each runs in its own task, so that a slow one does
/// not delay the others. Payments that are not started within four seconds are left for the next run.
#[distributed_lock(key = "job:payments", ttl = "8s", max_hold = "20s", every = "5s")]
pub(crate) async fn finish_open_payments(shop: &Shop) -> Result<()> {
    let due = "SELECT id, customer, cents FROM payments WHERE outcome IS NULL AND due < now() ORDER BY due LIMIT 10000";
    let due = sqlx::query_as(due).fetch_all(&shop.db).await?;
    let deadline = Instant::now() + Duration::from_secs(4);
    for (id, customer, cents) in due {
        let permit = timeout_at(deadline, Arc::clone(&shop.recovery_slots).acquire_owned()).await;
        let Ok(Ok(permit)) = permit else {
            break;
        };
        // `timeout_at` returns a free permit even after the deadline.
        if Instant::now() >= deadline {
            break;
        }

        let shop = shop.clone();
        let payment = Payment {
            id,
            customer,
            cents,
        };
        tokio::spawn(async move {
            if let Err(error) = pay(shop, payment.clone()).await {
                tracing::error!(payment.id, "payment is still open: {error:#}");
            }
            drop(permit);
        });
    }
    Ok(())
}

struct Row {
    outcome: Option<Outcome>,
    age: Duration,
}

/// Inserts the payment's row if it is missing, locks it, and returns its state.
///
/// For an existing row, the recovery job's next attempt then waits for at least a tenth of the row's age, or a minute
/// if that is less. The backoff keeps stuck payments from crowding out the others, and its cap keeps recovery fast
/// after an outage.
async fn lock_row(tx: &mut PgConnection, payment: &Payment) -> Result<Row> {
    let upsert = sqlx::query_as(concat!(
        "INSERT INTO payments AS p (id, customer, cents, due) VALUES ($1, $2, $3, now() + $4) ",
        "ON CONFLICT (id) DO UPDATE SET due = greatest(p.due, now() + least((now() - p.created) / 10, $4)) ",
        "RETURNING cents, outcome, abs(extract(epoch FROM now() - created))::float8",
    ));
    // A new field must be stored and compared too, or a key that is reused for another order gets the first order's
    // charge. This pattern has no `..`, so it stops compiling then. `id` is derived from `customer`.
    let Payment {
        id,
        customer,
        cents,
    } = payment;
    let upsert = upsert.bind(id).bind(customer).bind(cents);
    let (stored_cents, outcome, age): (i64, Option<String>, f64) =
        upsert.bind(BEGIN_WITHIN).fetch_one(tx).await?;
    ensure!(stored_cents == *cents, OtherOrder);
    Ok(Row {
        outcome: outcome.as_deref().map(serde_json::from_str).transpose()?,
        age: Duration::try_from_secs_f64(age)?,
    })
}
