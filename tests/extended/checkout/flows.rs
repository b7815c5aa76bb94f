//! What customers do.

use super::gate::Fault;
use super::shop::{Shop, assert_reply};
use super::{CHALLENGED, DECLINED, VISA};
use futures_util::future::join_all;
use std::assert_matches;

#[tokio::test]
async fn several_tabs_charge_an_order_once() {
    let (shop, _replicas) = Shop::start().await;
    for _ in 0..10 {
        let order = shop.place().await;
        for reply in join_all((0..3).map(|replica| shop.pay(replica, order, VISA))).await {
            assert_reply(&reply, 200, "paid");
        }
        assert_eq!(shop.stripe.count(order, "create"), 1);
        assert_eq!(shop.stripe.count(order, "confirm"), 1);
    }
    shop.audit().await;
}

/// The first tab has a card that would be declined, so a mistake shows in its response.
#[tokio::test]
async fn two_tabs_charge_once_even_if_redis_loses_the_lock() {
    let (shop, _replicas) = Shop::start().await;
    for (kind, card) in [("create", VISA), ("confirm", VISA), ("confirm", DECLINED)] {
        let order = shop.place().await;
        shop.stripe.plan(order, kind, Fault::HoldRequest);
        let (first, second) = tokio::join!(shop.try_pay(0, order, card), async {
            shop.stripe.until_held(order).await;
            shop.lose_locks();
            let reply = shop.pay(1, order, VISA).await;
            shop.stripe.release();
            reply
        });
        assert_reply(&second, 200, "paid");
        // It gets 500 if it has noticed the loss of its lock.
        assert_matches!(first.0, 200 | 500, "{first:?}");
    }
    shop.audit().await;
}

#[tokio::test]
async fn another_card_pays_after_a_declined_or_invalid_one() {
    let (shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    for (card, message) in [
        (DECLINED, "Your card was declined."),
        ("pm_unknown", "This payment method cannot be used."),
        ("pm_&confirm=true\0", "This payment method cannot be used."),
    ] {
        let reply = shop.pay(0, order, card).await;
        assert_reply(&reply, 402, "declined");
        assert_eq!(reply.1["message"], message);
    }
    assert_reply(&shop.read(1, order).await, 200, "unpaid");
    assert_reply(&shop.pay(2, order, VISA).await, 200, "paid");
    assert_eq!(shop.stripe.count(order, "create"), 1);

    let never_paid = shop.place().await;
    assert_reply(
        &shop.pay(0, never_paid, "pm_unknown").await,
        402,
        "declined",
    );
    shop.audit().await;
    assert_reply(&shop.pay(1, never_paid, VISA).await, 410, "canceled");
}

#[tokio::test]
async fn a_second_click_gets_the_pending_challenge() {
    let (shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    let challenge = shop.pay(0, order, CHALLENGED).await;
    assert_reply(&challenge, 202, "authenticate");
    assert_eq!(shop.pay(1, order, CHALLENGED).await, challenge);
    assert_eq!(shop.read(2, order).await.1, challenge.1);
    assert_eq!(shop.stripe.count(order, "confirm"), 1);
    assert!(shop.stripe.authenticate(&challenge.1, "complete").await);
    assert_reply(&shop.read(2, order).await, 200, "paid");
    shop.audit().await;
}

#[tokio::test]
async fn a_challenge_can_be_failed_replaced_or_abandoned() {
    let (shop, _replicas) = Shop::start().await;
    for result in ["fail", "replace", "abandon"] {
        let order = shop.place().await;
        let (_, challenge) = shop.pay(0, order, CHALLENGED).await;
        if result == "fail" {
            assert!(shop.stripe.authenticate(&challenge, "fail").await);
            assert_reply(&shop.read(1, order).await, 200, "unpaid");
        }
        if result == "abandon" {
            shop.audit().await;
            assert_reply(&shop.read(1, order).await, 200, "canceled");
        } else {
            assert_reply(&shop.pay(1, order, VISA).await, 200, "paid");
        }
        assert!(!shop.stripe.authenticate(&challenge, "complete").await);
    }
}

#[tokio::test]
async fn a_challenge_that_completes_during_a_second_confirm_is_not_a_decline() {
    let (shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    let (_, challenge) = shop.pay(0, order, CHALLENGED).await;
    shop.stripe.plan(order, "confirm", Fault::HoldRequest);
    let (reply, ()) = tokio::join!(shop.pay(1, order, DECLINED), async {
        shop.stripe.until_held(order).await;
        assert!(shop.stripe.authenticate(&challenge, "complete").await);
        shop.stripe.release();
    });
    assert_reply(&reply, 200, "paid");
    shop.audit().await;
}

#[tokio::test]
async fn webhooks_can_be_early_repeated_or_missing() {
    let (shop, _replicas) = Shop::start().await;
    let (notified, missed) = (shop.place().await, shop.place().await);
    for order in [notified, missed] {
        let (_, challenge) = shop.pay(0, order, CHALLENGED).await;
        assert_eq!(shop.webhook(1, order).await, (200, "".into()));
        assert_eq!(shop.state(order).await, "open");
        assert!(shop.stripe.authenticate(&challenge, "complete").await);
    }
    for reply in join_all((0..6).map(|number| shop.webhook(number % 3, notified))).await {
        assert_eq!(reply, (200, "".into()));
    }
    assert_eq!(shop.state(notified).await, "paid");
    shop.until_the_job_closes("true").await;
    assert_eq!(shop.state(missed).await, "paid");
    shop.audit().await;
}

#[tokio::test]
async fn a_confirm_and_an_expiry_have_one_winner() {
    let (shop, _replicas) = Shop::start().await;
    for (fault, state) in [
        (Fault::HoldRequest, "canceled"),
        (Fault::HoldResponse, "paid"),
    ] {
        let order = shop.place().await;
        shop.stripe.plan(order, "confirm", fault);
        let (reply, ()) = tokio::join!(shop.try_pay(0, order, VISA), async {
            shop.stripe.until_held(order).await;
            shop.expire(order).await;
            shop.lose_locks();
            assert_reply(&shop.read(1, order).await, 200, state);
            shop.stripe.release();
        });
        // It gets 500 if it has noticed the loss of its lock.
        assert!(reply.1["status"] == state || reply.0 == 500, "{reply:?}");
    }
    let order = shop.place().await;
    shop.stripe.plan(order, "create", Fault::HoldResponse);
    let (reply, ()) = tokio::join!(shop.pay(0, order, VISA), async {
        shop.stripe.until_held(order).await;
        shop.expire(order).await;
        shop.stripe.release();
    });
    assert_reply(&reply, 410, "canceled");
    shop.audit().await;
}
