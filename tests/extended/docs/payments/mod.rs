//! The recipes and the services of `docs/guide/payments.md` and `docs/recipes/card-payments.md`.

pub(super) mod each_framework;
mod job;
mod order_key;
mod responses;
mod upgrade;

use crate::point_of_no_return::SECOND;
use crate::point_of_no_return::provider::{http, id};
use crate::point_of_no_return::service::{Backend, Service};
use futures_util::future::join_all;
use lock_tests::{DEADLINE, Disk, RedisServer, eventually, eventually_async};
use std::assert_matches;

/// One payment for each recipe.
pub(super) const EACH: [&str; 3] = ["1:a", "2:a", "3:a"];

async fn assert_charged_but_not_booked(backend: &Backend, service: &Service, payment: &str) {
    assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    assert_eq!(backend.provider.charges(payment).len(), 1, "{payment}");
    let key = format!("pay:{}", id(payment));
    assert!(backend.in_doubt().await.contains(&key), "{payment}");
}

async fn assert_retries(backend: &Backend, service: &Service, payments: &[&str]) {
    for payment in payments {
        let answer = service.retry(payment).await;
        backend.assert_paid_once(payment, answer).await;
    }
}

/// Version 0.4.0 of the recipe computed this id. With any other, a retry across the upgrade would charge again.
#[tokio::test]
async fn a_payment_keeps_the_id_that_deployed_services_gave_it() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;

    assert_retries(&backend, &service, &["2:a1"]).await;
    let stored = backend
        .postgres
        .query("SELECT id FROM payments WHERE customer = 2");
    assert_eq!(stored, "98220aa292a77a541987c617d2a7a408");
}

#[tokio::test]
async fn a_crash_charges_once_even_if_the_retry_comes_after_a_day() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let mut process = service.start().await;
    backend.hold(&service, process.pid());
    let payments = ["1:a", "2:a", "3:a", "2:late", "3:late"];
    let clients = join_all(payments.map(|payment| service.pay(payment, 500)));
    let (answers, ()) = tokio::join!(clients, async {
        backend.until_held(payments.len()).await;
        process.kill();
        backend.release();
    });
    assert!(answers.iter().all(Option::is_none), "{answers:?}");
    let _process = service.start().await;
    backend.expire("pay:*");
    backend.expire("account:*");
    assert_retries(&backend, &service, &EACH).await;
    backend.let_minutes_pass(24 * 60).await;
    assert_retries(&backend, &service, &payments).await;
}

#[tokio::test]
async fn a_restart_of_the_only_redis_during_the_charge_charges_once() {
    let backend = Backend::start(1).await;
    let [first, second] = [(); 2].map(|()| backend.service("axum"));
    let (mut process, _second_process) = tokio::join!(first.start(), second.start());
    backend.hold(&first, process.pid());
    backend.provider.hide_charges(true);
    let (answer, ()) = tokio::join!(first.pay("3:a", 500), async {
        backend.until_held(1).await;
        // A running process would restore its lock before the second one asks for it.
        process.pause();
        backend.fleet.servers()[0].restart(Disk::Lose).await;
        assert_charged_but_not_booked(&backend, &second, "3:a").await;
        process.resume();
        backend.release();
    });
    backend.assert_paid_once("3:a", answer).await;
    let answer = second.retry("3:a").await;
    backend.assert_paid_once("3:a", answer).await;
}

#[tokio::test]
async fn a_retry_after_six_hours_charges_once_even_if_the_provider_has_dropped_its_key() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.lose_answers(true);
    assert_charged_but_not_booked(&backend, &service, "2:a").await;
    backend.provider.lose_answers(false);
    backend.provider.hide_charges(true);
    backend.let_minutes_pass(6 * 60).await;
    assert_charged_but_not_booked(&backend, &service, "2:a").await;
    backend.provider.hide_charges(false);
    assert_retries(&backend, &service, &["2:a"]).await;
}

#[tokio::test]
async fn a_provider_that_refuses_connections_leaves_no_doubt() {
    let backend = Backend::start(1).await;
    let (healthy, mut refused) = (backend.service("axum"), backend.service("axum"));
    let closed = lock_tests::port::ReservedPort::new();
    refused
        .variables
        .push(("PROVIDER", closed.address().to_string()));
    // The second one answers the probe with the result of the first one.
    let _processes = (healthy.start().await, refused.start().await);
    for payment in ["2:a", "3:a"].repeat(2) {
        assert_eq!(refused.status(payment, 500).await, Some(500));
    }
    assert_eq!(backend.in_doubt().await, [""; 0]);
    // A payment from the balance does not need the provider.
    let answer = refused.retry("1:a").await;
    backend.assert_paid_once("1:a", answer).await;
    for payment in ["2:a", "3:a"] {
        backend
            .assert_paid_once(payment, healthy.retry(payment).await)
            .await;
    }
}

#[tokio::test]
async fn a_redirect_or_an_answer_that_is_not_final_charges_once_and_declines_nothing() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    let closed = lock_tests::port::ReservedPort::new();
    let redirect = format!("303 See Other\r\nlocation: http://{}/", closed.address());
    backend.provider.hide_charges(true);
    for (payment, status) in [("3:a", &*redirect), ("2:a", "409 Still Running")] {
        backend.provider.answer_with(Some(http(status, "")));
        for _ in 0..3 {
            assert_charged_but_not_booked(&backend, &service, payment).await;
        }
    }
    backend.provider.answer_with(None);
    backend.provider.hide_charges(false);
    assert_retries(&backend, &service, &["2:a", "3:a"]).await;
}

#[tokio::test]
async fn a_failed_booking_or_a_lost_answer_charges_once() {
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    postgres.query("ALTER TABLE payments ADD CONSTRAINT broken CHECK (outcome IS NULL) NOT VALID");
    for payment in EACH.repeat(3) {
        assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    }
    postgres.query("ALTER TABLE payments DROP CONSTRAINT broken");
    assert_eq!(service.status("2:a", 900).await, Some(422));
    assert_retries(&backend, &service, &EACH).await;

    backend.provider.lose_answers(true);
    for payment in ["2:b", "3:b"] {
        assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    }
    backend.provider.lose_answers(false);
    assert_retries(&backend, &service, &["2:b", "3:b"]).await;
    let balances = "SELECT cents FROM wallets WHERE customer < 4 ORDER BY customer";
    assert_eq!(postgres.query(balances), "9500\n11000\n11000");
}

/// The fee is that of a job which does not hold the key of the account.
#[tokio::test]
async fn a_debit_and_a_fee_do_not_overdraw_a_wallet() {
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    postgres.query("INSERT INTO wallets VALUES (1, 20)");
    let mut fee = backend.db.begin().await.unwrap();
    let debit =
        sqlx::query("UPDATE wallets SET cents = cents - 20 WHERE customer = 1 AND cents >= 20");
    debit.execute(&mut *fee).await.unwrap();
    let (status, ()) = tokio::join!(service.status("1:a", 20), async {
        let waits = || postgres.query("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1";
        eventually(DEADLINE, "the debit waits for the fee", waits).await;
        fee.commit().await.unwrap();
    });
    assert_eq!(status, Some(402));
    assert_eq!(
        postgres.query("SELECT cents FROM wallets WHERE customer = 1"),
        "0"
    );
}

#[tokio::test]
async fn a_receipt_outlasts_redis_and_an_outage_of_the_database_charges_nothing() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    let answers = join_all(EACH.map(|payment| service.retry(payment))).await;
    backend.let_minutes_pass(24 * 60).await;
    for (payment, first) in EACH.into_iter().zip(answers) {
        assert_eq!(service.status(payment, 900).await, Some(422));
        assert_eq!(service.retry(payment).await, first);
        backend.assert_paid_once(payment, first).await;
    }
    drop(backend.postgres);
    for payment in ["1:b", "2:b", "3:b"] {
        assert_eq!(service.status(payment, 500).await, Some(503), "{payment}");
        assert_eq!(backend.provider.charges(payment), [] as [u64; 0]);
    }
}

#[tokio::test]
async fn a_charge_is_booked_even_if_two_of_three_nodes_freeze_for_ten_seconds() {
    let backend = Backend::start(3).await;
    let (service, frozen) = (backend.service("axum"), &backend.fleet.servers()[1..]);
    let process = service.start().await;
    backend.hold(&service, process.pid());
    let clients = join_all(EACH.map(|payment| service.pay(payment, 500)));
    let (answers, ()) = tokio::join!(clients, async {
        backend.until_held(EACH.len()).await;
        frozen.iter().for_each(RedisServer::pause);
        // The locks end after eight seconds.
        tokio::time::sleep(10 * SECOND).await;
        backend.release();
        frozen.iter().for_each(RedisServer::resume);
    });
    for (payment, first) in EACH.into_iter().zip(answers) {
        backend.assert_paid_once(payment, first).await;
    }
    for payment in EACH {
        let answer = service.retry(payment).await;
        backend.assert_paid_once(payment, answer).await;
    }
    eventually_async(DEADLINE, "no key is in doubt", || async {
        backend.in_doubt().await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_process_that_freezes_for_longer_than_the_ttl_books_nothing_until_a_retry() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let mut process = service.start().await;
    backend.hold(&service, process.pid());
    let (status, ()) = tokio::join!(service.status("1:a", 500), async {
        backend.until_held(1).await;
        process.pause();
        backend.release();
        eventually(2 * DEADLINE, "the database ends the transaction", || {
            backend
                .postgres
                .log()
                .contains("idle-in-transaction timeout")
        })
        .await;
        process.resume();
    });
    assert_matches!(status, Some(500 | 503));
    assert_eq!(backend.booking("1:a").await, None);
    let answer = service.retry("1:a").await;
    backend.assert_paid_once("1:a", answer).await;
}

each_framework::tests_of!(axum);
