//! Stripe limits reads, so a payment needs none, and polling pages cause few.

use super::gate::Fault::{FailResponse, HoldRequest, Status};
use super::shop::{Shop, assert_reply};
use super::{CHALLENGED, DECLINED, VISA};
use std::time::Instant;

#[tokio::test]
async fn a_rejected_read_hides_no_charge_decline_or_challenge() {
    let (shop, _replicas) = Shop::start().await;
    for uses_tokens in [false, true] {
        let order = shop.place().await;
        for (card, status, outcome) in [
            (DECLINED, 402, "declined"),
            (CHALLENGED, 202, "authenticate"),
            (VISA, 200, "paid"),
        ] {
            let token = shop.stripe.token(card).await;
            shop.stripe.plan(order, "retrieve", Status(429));
            assert_reply(
                &shop
                    .pay(0, order, if uses_tokens { &token } else { card })
                    .await,
                status,
                outcome,
            );
        }
    }
    shop.audit().await;
}

#[tokio::test]
async fn a_repeated_token_is_never_a_decline() {
    let (shop, _replicas) = Shop::start().await;
    let (order, token) = (shop.place().await, shop.stripe.token(CHALLENGED).await);
    assert_reply(&shop.pay(0, order, "ctoken_unknown").await, 409, "unpaid");
    let challenge = shop.pay(0, order, &token).await;
    assert_eq!(shop.pay(1, order, &token).await, challenge);
    shop.stripe.plan(order, "retrieve", Status(429));
    assert_reply(&shop.pay(1, order, &token).await, 202, "pending");
    assert!(shop.stripe.authenticate(&challenge.1, "complete").await);
    assert_reply(&shop.pay(2, order, &token).await, 200, "paid");
    shop.audit().await;
}

#[tokio::test]
async fn polling_is_throttled_across_replicas_but_webhooks_are_not() {
    let (shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    let (_, challenge) = shop.pay(0, order, CHALLENGED).await;
    shop.sql("UPDATE orders SET checked = 'infinity'").await;
    let started = Instant::now();
    for poll in 0..30 {
        let status = shop.try_read(poll % 3, order).await.1["status"].take();
        assert!(status == "pending" || status == "authenticate", "{status}");
    }
    let reads = shop.stripe.count(order, "retrieve") as u64;
    assert!(reads <= 1 + started.elapsed().as_secs() / 2, "{reads}");
    assert!(shop.stripe.authenticate(&challenge, "complete").await);
    assert_eq!(shop.webhook(1, order).await.0, 200);
    assert_eq!(
        shop.count("orders WHERE state = 'paid' AND checked = 'infinity'")
            .await,
        1
    );
}

#[tokio::test]
async fn without_a_fresh_answer_an_order_with_an_intent_is_pending() {
    let (shop, _replicas) = Shop::start().await;
    for fault in [
        Some(Status(429)),
        Some(Status(404)),
        Some(HoldRequest),
        None,
    ] {
        let order = shop.place().await;
        shop.pay(0, order, DECLINED).await;
        match fault {
            Some(fault) => shop.stripe.plan(order, "retrieve", fault),
            None => shop.fleet.servers()[0].kill(),
        }
        assert_reply(&shop.try_read(1, order).await, 200, "pending");
    }
    assert_reply(&shop.try_read(1, shop.place().await).await, 200, "unpaid");
}

#[tokio::test]
async fn a_lost_response_does_not_hide_the_challenge_of_a_token() {
    let (shop, _replicas) = Shop::start().await;
    let (order, token) = (shop.place().await, shop.stripe.token(CHALLENGED).await);
    shop.stripe.plan(order, "confirm", FailResponse);
    assert_reply(&shop.pay(0, order, &token).await, 202, "authenticate");
}
