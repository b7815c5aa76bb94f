//! The three recipes of `docs/payments.md`. Keep the one that you need, and name it `pay`.

use std::time::Duration;

use lock_runtime::{LockError, distributed_lock};

use crate::payment::{Outcome, Payment};
use crate::shop::Shop;

#[distributed_lock(keys = ["pay:{payment.id}", "account:{payment.customer}"], ttl = "8s", wait = "5s",
    remember = "365d", request = &payment, database = shop.db, transaction = tx, redis = optional)]
async fn pay_from_balance(shop: Shop, payment: Payment) -> anyhow::Result<Outcome> {
    if shop.balance(tx, payment.customer).await? < payment.cents {
        return Ok(Outcome::Declined);
    }
    shop.debit(tx, &payment).await
}

/// Shorter than the life of the provider's keys, by more than a call can take.
const MAY_REPEAT_FOR: Duration = Duration::from_secs(5 * 3600);

#[distributed_lock(key = "pay:{payment.id}", ttl = "8s", wait = "5s", remember = "365d", request = &payment,
    database = shop.db, lease = lease, on_lost = continue)]
async fn pay_with_key(shop: Shop, payment: Payment) -> anyhow::Result<Outcome> {
    if let Some(outcome) = shop.booking(&payment).await? {
        return Ok(outcome);
    }
    match lease.point_of_no_return().await {
        Err(LockError::InDoubt { age, .. }) if age < MAY_REPEAT_FOR => {}
        passed => passed?,
    }
    match shop.charge_with_key(&payment.id, &payment).await {
        Ok(outcome) => shop.book(&payment, outcome).await,
        Err(error) if error.is_connect() => {
            lease.nothing_happened().await?;
            Err(error.into())
        }
        Err(error) => Err(error.into()),
    }
}

#[distributed_lock(key = "pay:{payment.id}", ttl = "8s", wait = "5s", remember = "365d", request = &payment,
    database = shop.db, lease = lease)]
async fn pay_at_most_once(shop: Shop, payment: Payment) -> anyhow::Result<Outcome> {
    if let Some(outcome) = shop.booking(&payment).await? {
        return Ok(outcome);
    }
    lease.point_of_no_return().await?;
    match shop.charge(&payment).await {
        Ok(outcome) => shop.book(&payment, outcome).await,
        Err(error) if error.is_connect() => {
            lease.nothing_happened().await?;
            Err(error.into())
        }
        Err(error) => Err(error.into()),
    }
}

/// So that you can try all three, the last digit of the customer chooses the recipe.
pub(crate) async fn pay(shop: Shop, payment: Payment) -> anyhow::Result<Outcome> {
    match payment.customer % 10 {
        1 => pay_from_balance(shop, payment).await,
        2 => pay_with_key(shop, payment).await,
        _ => pay_at_most_once(shop, payment).await,
    }
}
