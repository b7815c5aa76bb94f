//! What servers and processes do.

use super::gate::Fault::{self, FailRequest, FailResponse, HoldRequest, HoldResponse};
use super::shop::{Shop, assert_reply};
use super::{CHALLENGED, DECLINED, VISA};
use lock_tests::http::send_half_a_request;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Disk, eventually, eventually_async};

#[tokio::test]
async fn an_error_that_is_not_about_the_card_is_never_a_decline() {
    let (shop, _replicas) = Shop::start().await;
    for (kind, fault, status) in [
        ("create", FailRequest, 502),
        ("create", FailResponse, 502),
        ("confirm", FailRequest, 502),
        ("confirm", FailResponse, 200),
        ("confirm", Fault::Reject("testmode_charges_only"), 502),
        (
            "confirm",
            Fault::Reject("payment_intent_unexpected_state"),
            409,
        ),
        ("retrieve", FailRequest, 200),
    ] {
        for retries in [true, false] {
            let order = shop.place().await;
            shop.stripe.plan(order, kind, fault);
            let reply = shop.pay(0, order, VISA).await;
            assert_eq!(reply.0, status, "{kind} {fault:?}: {reply:?}");
            if retries {
                assert_reply(&shop.pay(1, order, VISA).await, 200, "paid");
            }
        }
    }
    for fault in [FailRequest, FailResponse] {
        let order = shop.place().await;
        shop.pay(0, order, CHALLENGED).await;
        shop.stripe.plan(order, "cancel", fault);
    }
    shop.audit().await;
}

/// A request to Stripe with its fault, or a trigger of `hold.sql`.
type Step = (&'static str, Option<Fault>);

/// Kills replica 0 while it is at that step of a payment.
async fn kill_at(shop: &Shop, replica: &mut Peer, order: i64, (step, fault): Step) {
    let until_asleep = |transactions| {
        eventually_async(DEADLINE, step, move || async move {
            shop.count("pg_stat_activity WHERE wait_event = 'PgSleep'")
                .await
                == transactions
        })
    };
    match fault {
        Some(fault) => shop.stripe.plan(order, step, fault),
        None => {
            shop.sql(&format!("INSERT INTO held VALUES ({order}, '{step}')"))
                .await;
        }
    }
    let (reply, ()) = tokio::join!(shop.try_pay(0, order, VISA), async {
        match fault {
            Some(_) => shop.stripe.until_held(order).await,
            None => until_asleep(1).await,
        }
        replica.kill();
    });
    assert_eq!(reply.0, 0, "{step}");
    shop.stripe.release();
    shop.sql("DELETE FROM held").await;
    until_asleep(0).await;
    *replica = shop.replica(0).await;
}

#[tokio::test]
async fn sigkill_at_each_step_of_a_payment_loses_nothing() {
    let (shop, [mut replica, _second, _third]) = Shop::start().await;
    let requests = ["create", "confirm", "retrieve"].into_iter();
    let requests =
        requests.flat_map(|kind| [(kind, Some(HoldRequest)), (kind, Some(HoldResponse))]);
    let triggers = ["attach", "commit_attach", "close", "commit_close"].map(|step| (step, None));
    let mut retried = Vec::new();
    for step in requests.chain(triggers) {
        for retries in [true, false] {
            let order = shop.place().await;
            if step.0 == "retrieve" {
                // Only a confirm without a usable response is followed by a retrieve.
                shop.stripe.plan(order, "confirm", FailResponse);
            }
            kill_at(&shop, &mut replica, order, step).await;
            retried.extend(retries.then_some(order));
        }
    }
    for order in retried {
        assert_reply(&shop.pay(1, order, VISA).await, 200, "paid");
    }
    shop.audit().await;
    // Ten were retried, and six of the others were killed after their confirm was sent.
    assert_eq!(shop.count("shipments").await, 16);
}

#[tokio::test]
async fn sigkill_at_each_step_of_an_expiry_loses_nothing() {
    let (shop, [mut replica, _second, _third]) = Shop::start().await;
    for step in [
        ("cancel", Some(HoldRequest)),
        ("cancel", Some(HoldResponse)),
        ("retrieve", Some(HoldResponse)),
        ("close", None),
        ("commit_close", None),
    ] {
        let order = shop.place().await;
        shop.pay(1, order, CHALLENGED).await;
        shop.expire(order).await;
        kill_at(&shop, &mut replica, order, step).await;
    }
    shop.audit().await;
    assert_eq!(shop.count("shipments").await, 0);
}

#[tokio::test]
async fn the_audit_fails_if_an_intent_is_confirmed_before_it_is_stored() {
    let (shop, [mut replica, _second, _third]) = Shop::start().await;
    let order = shop.place().await;
    shop.stripe.plan(order, "create", Fault::ConfirmAtOnce);
    kill_at(&shop, &mut replica, order, ("attach", None)).await;
    let charged_but_canceled = r#"order 1: ("canceled", 2500, 0, None)"#;
    assert_eq!(shop.violations().await, [charged_but_canceled]);
}

#[tokio::test]
async fn sigterm_waits_for_payments_even_if_their_client_has_disconnected() {
    let (shop, [mut replica, _second, _third]) = Shop::start().await;
    let _stalled = send_half_a_request(&shop.address(0)).await;
    let (gone, waiting) = (shop.place().await, shop.place().await);
    shop.stripe.plan(gone, "create", HoldResponse);
    shop.stripe.plan(waiting, "confirm", HoldResponse);
    tokio::select! {
        reply = shop.try_pay(0, gone, VISA) => panic!("{reply:?}"),
        () = shop.stripe.until_held(gone) => {}
    }
    let (reply, ()) = tokio::join!(shop.try_pay(0, waiting, VISA), async {
        shop.stripe.until_held(waiting).await;
        replica.terminate();
        let is_closed = || async { shop.read(0, 0).await.0 == 0 };
        eventually_async(DEADLINE, "the port closes", is_closed).await;
        shop.stripe.release();
    });
    assert_reply(&reply, 200, "paid");
    assert!(
        replica
            .finish_within(DEADLINE + DEADLINE / 3)
            .await
            .0
            .success()
    );
    assert_eq!(shop.state(gone).await, "paid");
    shop.audit().await;
}

#[tokio::test]
async fn an_outage_of_redis_or_the_database_responds_with_503_and_charges_nothing() {
    let (mut shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    shop.fleet.servers()[0].kill();
    assert_eq!(shop.try_pay(0, order, VISA).await.0, 503);
    shop.fleet.servers()[0].restart(Disk::Lose).await;
    shop.postgres.stop();
    assert_eq!(shop.try_pay(0, order, VISA).await.0, 503);
    shop.postgres.start_again();
    assert_eq!(shop.stripe.count(order, "create"), 0);
    let is_paid = || async { shop.try_pay(0, order, VISA).await.0 == 200 };
    eventually_async(4 * DEADLINE, "the order is paid", is_paid).await;
    shop.audit().await;
}

#[tokio::test]
async fn a_failing_fulfilment_shows_in_the_gauge_and_is_completed_later() {
    let (shop, _replicas) = Shop::start().await;
    let order = shop.place().await;
    shop.sql("ALTER TABLE shipments ADD CONSTRAINT broken CHECK (false)")
        .await;
    assert_eq!(shop.pay(0, order, VISA).await.0, 500);
    assert_eq!(shop.webhook(1, order).await.0, 500);
    assert_eq!(shop.overdue().await, "0");
    shop.sql("UPDATE orders SET expires = now() - interval '6 minutes'")
        .await;
    assert_eq!(shop.overdue().await, "1");
    shop.sql("ALTER TABLE shipments DROP CONSTRAINT broken")
        .await;
    shop.audit().await;
    assert_eq!(shop.state(order).await, "paid");
    assert_eq!(shop.overdue().await, "0");
}

mod heavy {
    use super::*;
    use futures_util::{StreamExt, stream};
    use lock_tests::stays;
    use std::time::Duration;

    #[tokio::test]
    async fn the_job_has_a_bounded_number_of_tasks() {
        let (shop, [mut first, mut second, _third]) = Shop::start().await;
        first.kill();
        second.kill();
        let mut orders = Vec::new();
        for _ in 0..80 {
            orders.push(shop.place().await);
            shop.pay(2, orders[orders.len() - 1], CHALLENGED).await;
        }
        for order in &orders {
            shop.stripe.plan(*order, "retrieve", HoldRequest);
        }
        shop.sql("UPDATE orders SET checked = now() - interval '1 hour'")
            .await;
        eventually(4 * DEADLINE, "the tasks start", || shop.stripe.held() >= 10).await;
        // No task ends before its request times out after 20 s. Without a bound, ten start each second.
        stays(Duration::from_secs(8), "at most 50", || {
            shop.stripe.held() <= 50
        })
        .await;
        let releasing = async {
            loop {
                shop.stripe.release();
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            () = shop.audit() => {}
            () = releasing => {}
        }
    }

    /// One customer with two tabs, whose reservation may expire at any moment.
    async fn customer(shop: &Shop, number: usize) {
        let order = shop.place().await;
        let tab = async |replica, card| {
            let (status, reply) = shop.try_pay(replica, order, card).await;
            if status == 202 && !number.is_multiple_of(4) {
                shop.stripe.authenticate(&reply, "complete").await;
                shop.webhook(replica, order).await;
            }
        };
        let cards = [VISA, CHALLENGED, DECLINED];
        let expiry = async {
            if number.is_multiple_of(5) {
                tokio::time::sleep(Duration::from_millis(fastrand::u64(..200))).await;
                shop.expire(order).await;
                shop.try_read(2, order).await;
            }
        };
        tokio::join!(
            tab(0, cards[number % 3]),
            tab(1, cards[number / 3 % 3]),
            expiry
        );
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn orders_close_correctly_under_kills_pauses_and_lost_locks() {
        let (shop, [mut first, mut second, _third]) = Shop::start().await;
        let mut customers = stream::iter(0..300)
            .map(|number| customer(&shop, number))
            .buffer_unordered(12);
        let (done, mut progress) = tokio::sync::watch::channel(0);
        let load = async move {
            while customers.next().await.is_some() {
                done.send_modify(|done| *done += 1);
            }
        };
        let faults = async {
            for round in 1..15 {
                drop(progress.wait_for(|done| *done >= round * 20).await);
                second.pause();
                first.kill();
                shop.lose_locks();
                first = shop.replica(0).await;
                second.resume();
            }
        };
        tokio::join!(load, faults);
        shop.audit().await;
        assert_eq!(shop.count("orders").await, 300);
        assert!((1..300).contains(&shop.count("shipments").await));
    }
}
