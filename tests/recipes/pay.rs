//! The three recipes of `docs/payments.md`. Keep the one that you need, and name it `pay`.

use anyhow::Result;
use lock_runtime::distributed_lock;

use crate::books::{attempt, begin_charge, book};
use crate::payment::{Payment, Receipt};
use crate::shop::Shop;

#[distributed_lock(key = "pay:{payment.id}", ttl = "8s", wait = "5s", remember = "365d", request = &payment,
    database = shop.db, transaction = tx)]
#[distributed_lock(key = "account:{payment.customer}", ttl = "8s", wait = "5s")]
async fn pay_from_balance(shop: Shop, payment: Payment) -> Result<Receipt> {
    if shop.balance(tx, payment.customer).await? < payment.cents {
        return Ok(Receipt::Declined);
    }
    shop.debit(tx, &payment).await
}

#[distributed_lock(key = "pay:{payment.id}", ttl = "8s", wait = "5s", remember = "24h", request = &payment,
    on_lost = continue)]
async fn pay_with_key(shop: Shop, payment: Payment) -> Result<Receipt> {
    if let Some(receipt) = attempt(&shop.db, &payment).await? {
        return Ok(receipt);
    }
    let receipt = shop.charge_with_key(&payment.id, &payment).await?;
    book(&shop.db, &payment, receipt).await
}

#[distributed_lock(key = "pay:{payment.id}", ttl = "8s", wait = "5s", remember = "24h", request = &payment,
    lease = lease)]
async fn pay_at_most_once(shop: Shop, payment: Payment) -> Result<Receipt> {
    if let Some(receipt) = attempt(&shop.db, &payment).await? {
        return Ok(receipt);
    }
    lease.point_of_no_return().await?;
    begin_charge(&shop.db, &payment).await?;
    let receipt = shop.charge(&payment).await?;
    book(&shop.db, &payment, receipt).await
}

/// In the tests, the last digit of the customer chooses the recipe.
pub(crate) async fn pay(shop: Shop, payment: Payment) -> Result<Receipt> {
    match payment.customer % 10 {
        1 => pay_from_balance(shop, payment).await,
        2 => pay_with_key(shop, payment).await,
        _ => pay_at_most_once(shop, payment).await,
    }
}
