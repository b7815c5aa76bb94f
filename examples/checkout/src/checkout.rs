//! The payment protocol, with one Stripe payment intent per order. Three rules make it safe:
//!
//! 1. An intent is stored on its order before it is confirmed, and is never replaced.
//! 2. An order with an intent closes only when Stripe reports `succeeded` or `canceled`.
//! 3. The transaction that closes an order also fulfils it or releases its stock.
//!
//! An intent succeeds at most once, so every function here is idempotent.

use anyhow::Result;
use lock_runtime::distributed_lock;
use sqlx::query;

use crate::order::{Order, Outcome, State};
use crate::shop::{Shop, fulfil, release};
use crate::stripe::{Intent, Status, is_token};

/// Pays an order with `card`, which is the id of a confirmation token or a payment method. After an error, the card may
/// have been charged, but the client can safely retry.
#[distributed_lock(
    key = "order:{id}",
    ttl = "8s",
    wait = "10s",
    max_hold = "2m",
    on_cancel = finish,
)]
pub async fn pay(shop: Shop, id: i64, card: String) -> Result<Outcome> {
    // Unlike a token, a payment method can be confirmed twice, which would replace its challenge.
    // That cannot charge twice, so a failed read does not stop the payment.
    if !is_token(&card)
        && let Ok(outcome) = settle(&shop, id).await
        && !outcome.accepts(&card)
    {
        return Ok(outcome);
    }
    let mut order = Order::load(&shop.db, id).await?;
    let is_first = order.intent.is_none();
    if order.is_payable() && is_first {
        let created = shop.stripe.create(&shop.id, id, order.cents).await?;
        attach(&shop, &order, &created.id).await?;
        // Another call may have been faster, and only the stored intent may be confirmed.
        order = Order::load(&shop.db, id).await?;
    }
    let (true, Some(intent)) = (order.is_payable(), &order.intent) else {
        return settle(&shop, id).await;
    };
    let (intent, decline) = shop.stripe.confirm(intent, &card).await;
    let outcome = match intent {
        Some(intent) => Ok(apply(&shop, &order, intent).await?),
        None => settle(&shop, id).await,
    };
    match (outcome, decline) {
        (Ok(outcome), _) if !outcome.accepts(&card) => Ok(outcome),
        (Ok(challenge @ Outcome::Authenticate { .. }), _) if is_first => Ok(challenge),
        // A timeout or a 500 is not a decline, because the charge may still go through.
        (_, Err(error)) => Err(error),
        (_, Ok(Some(message))) => Ok(Outcome::Declined { message }),
        (outcome, Ok(None)) => Ok(order.or_stored(outcome)),
    }
}

/// Runs `settle` under the order's lock. Called by the webhook and the recovery job.
#[distributed_lock(
    key = "order:{id}",
    ttl = "8s",
    wait = "10s",
    max_hold = "2m",
    on_cancel = finish,
)]
pub async fn refresh(shop: Shop, id: i64) -> Result<Outcome> {
    settle(&shop, id).await
}

/// Brings the order up to date with its intent, and tries to cancel the order if it has expired.
pub async fn settle(shop: &Shop, id: i64) -> Result<Outcome> {
    let order = Order::load(&shop.db, id).await?;
    let intent = match (order.state, &order.intent) {
        (State::Open, Some(intent)) => intent,
        (State::Open, None) if order.expired => return close(shop, &order, State::Canceled).await,
        _ => return Ok(order.stored()),
    };
    if order.expired {
        // Stripe rejects the cancellation if the payment came first, so rely on the status that is retrieved below.
        shop.stripe.try_cancel(intent).await;
    }
    apply(shop, &order, shop.stripe.retrieve(intent).await?).await
}

async fn apply(shop: &Shop, order: &Order, intent: Intent) -> Result<Outcome> {
    match intent.status {
        Status::Succeeded => close(shop, order, State::Paid).await,
        Status::Canceled => close(shop, order, State::Canceled).await,
        Status::RequiresPaymentMethod | Status::RequiresConfirmation => Ok(Outcome::Unpaid),
        Status::RequiresAction => Ok(Outcome::Authenticate {
            client_secret: intent.client_secret,
            payment_method: intent.payment_method,
        }),
        Status::Other => Ok(Outcome::Pending),
    }
}

/// Stores the intent on the order, unless the order is closed or already has one. An intent that is not stored is never
/// confirmed, so it moves no money.
#[distributed_lock(
    key = "order-row:{order.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    database = shop.db,
    transaction = tx,
    redis = optional,
)]
async fn attach(shop: &Shop, order: &Order, intent: &str) -> Result<()> {
    let sql = "UPDATE orders SET intent = $2, intent_cents = $3
               WHERE id = $1 AND state = 'open' AND intent IS NULL";
    let update = query(sql).bind(order.id).bind(intent).bind(order.cents);
    update.execute(tx).await?;
    Ok(())
}

/// Closes the order, and fulfils it or releases its stock. Changes nothing if the order has been closed or given an
/// intent since it was read.
#[distributed_lock(
    key = "order-row:{order.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    database = shop.db,
    transaction = tx,
    redis = optional,
)]
async fn close(shop: &Shop, order: &Order, state: State) -> Result<Outcome> {
    let sql = "UPDATE orders SET state = $2
               WHERE id = $1 AND state = 'open' AND intent IS NOT DISTINCT FROM $3";
    let update = query(sql).bind(order.id).bind(state.as_str());
    let updated = update.bind(&order.intent).execute(&mut *tx).await?;
    match updated.rows_affected() {
        0 => return Ok(Order::load(tx, order.id).await?.stored()),
        _ if state == State::Paid => fulfil(tx, order).await?,
        _ => release(tx, order).await?,
    }
    Ok(state.into())
}
