//! The three recipes and the services of `docs/payments.md`, as it prints or links them.

mod each_framework;
mod tonic_client;
mod with_provider;

use super::SECOND;
use super::provider::id;
use super::service::{Backend, Service};
use futures_util::future::join_all;
use lock_tests::{DEADLINE, Disk, RedisServer, eventually, eventually_async};

/// One payment for each recipe.
const EACH: [&str; 3] = ["1:a", "2:a", "3:a"];

/// Deletes keys, so that a test does not have to wait until they expire.
fn expire(backend: &Backend, pattern: &str) {
    for server in backend.fleet.servers() {
        for key in server.keys(pattern) {
            let _: u64 = server.command(&["DEL", &key]);
        }
    }
}

fn let_hours_pass(backend: &Backend, hours: u32) {
    expire(backend, "*pay:*");
    backend.provider.expire_keys();
    let earlier =
        format!("UPDATE lock_claims_v1 SET receipt_ends_ms = receipt_ends_ms - {hours} * 3600000");
    backend.postgres.query(&earlier);
}

async fn assert_charged_but_not_booked(backend: &Backend, service: &Service, payment: &str) {
    assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    assert_eq!(backend.provider.charges(payment).len(), 1, "{payment}");
    let key = format!("pay:{}", id(payment));
    assert!(backend.in_doubt().await.contains(&key), "{payment}");
}

/// The first two recipes complete their payments. The third leaves its payment in doubt.
async fn assert_retries(backend: &Backend, service: &Service, [first, second, third]: [&str; 3]) {
    for payment in [first, second] {
        let answer = service.retry(payment).await;
        backend.assert_paid_once(payment, answer).await;
    }
    assert_charged_but_not_booked(backend, service, third).await;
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
    expire(&backend, "pay:*");
    expire(&backend, "account:*");
    assert_retries(&backend, &service, EACH).await;

    let_hours_pass(&backend, 24);
    for payment in ["1:a", "2:a"] {
        let answer = service.retry(payment).await;
        backend.assert_paid_once(payment, answer).await;
    }
    for payment in ["3:a", "2:late", "3:late"] {
        assert_charged_but_not_booked(&backend, &service, payment).await;
    }
}

#[tokio::test]
async fn a_restart_of_the_only_redis_during_the_charge_charges_once() {
    let backend = Backend::start(1).await;
    let [first, second] = [(); 2].map(|()| backend.service("axum"));
    let (process, _second_process) = tokio::join!(first.start(), second.start());
    backend.hold(&first, process.pid());
    let (answer, ()) = tokio::join!(first.pay("3:a", 500), async {
        backend.until_held(1).await;
        backend.fleet.servers()[0].restart(Disk::Lose).await;
        assert_charged_but_not_booked(&backend, &second, "3:a").await;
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
    let_hours_pass(&backend, 6);
    assert_charged_but_not_booked(&backend, &service, "2:a").await;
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
async fn the_operator_books_a_charge_by_hand_or_clears_the_mark() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    backend.provider.lose_answers(true);
    for payment in ["2:booked", "3:booked", "3:refunded"] {
        assert_charged_but_not_booked(&backend, &service, payment).await;
    }
    backend.provider.lose_answers(false);
    let_hours_pass(&backend, 24);
    assert_eq!(
        backend
            .lockctl(&["list", "pay:"])
            .1
            .matches("in doubt")
            .count(),
        3
    );
    for payment in ["2:booked", "3:booked"] {
        let (id, charge) = (id(payment), backend.provider.charges(payment)[0]);
        backend.postgres.query(&format!(
            r#"INSERT INTO bookings VALUES ('{id}', 3, 500, '{{"charge":{charge}}}')"#
        ));
        backend
            .assert_paid_once(payment, service.retry(payment).await)
            .await;
    }
    let key = format!("pay:{}", id("3:refunded"));
    assert_eq!(backend.lockctl(&["clear-result", &key, "--yes"]).0, Some(0));
    assert_eq!(service.retry("3:refunded").await.unwrap().0, 200);
    assert_eq!(backend.in_doubt().await, [""; 0]);
}

/// The processes of 0.1.1 are stopped. They have left attempts and bookings, and Redis has forgotten them.
#[tokio::test]
async fn the_documented_upgrade_keeps_the_payments_of_the_earlier_recipes() {
    let backend = Backend::start(1).await;
    let (postgres, service) = (&backend.postgres, backend.service("axum"));
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres.query("CREATE TABLE attempts (id text PRIMARY KEY, request text NOT NULL, began timestamptz NOT NULL)");
    postgres.query("CREATE VIEW open_attempts AS SELECT * FROM attempts WHERE id NOT IN (SELECT id FROM bookings)");
    let payments = [
        ("2:young", 1, 200),
        ("2:old", 7, 500),
        ("3:open", 1, 500),
        ("3:booked", 30, 200),
    ];
    for (payment, hours, _) in payments {
        postgres.query(&format!(
            "INSERT INTO attempts VALUES ('{}', '', now() - interval '{hours}h')",
            id(payment)
        ));
    }
    postgres.query(&format!(
        r#"INSERT INTO bookings VALUES ('{}', 3, 500, '{{"charge":7}}')"#,
        id("3:booked")
    ));
    let (_, step) = include_str!("../../../../docs/upgrading.md")
        .split_once("```sql\n")
        .unwrap();
    postgres.query(&step.split_once("```").unwrap().0.replace("shop:", ""));
    let _process = service.start().await;
    assert_eq!(service.status("3:booked", 900).await, Some(422));
    for (payment, _, status) in payments {
        assert_eq!(service.retry(payment).await.unwrap().0, status, "{payment}");
        assert_eq!(
            backend.provider.charges(payment).len(),
            usize::from(payment == "2:young"),
            "{payment}"
        );
    }
    assert_eq!(backend.in_doubt().await.len(), 2);
}

#[tokio::test]
async fn a_failed_booking_or_a_lost_answer_charges_once() {
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    postgres.query("ALTER TABLE bookings ADD CONSTRAINT broken CHECK (false) NOT VALID");
    for payment in EACH.repeat(3) {
        assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    }
    postgres.query("ALTER TABLE bookings DROP CONSTRAINT broken");
    assert_eq!(service.status("2:a", 900).await, Some(422));
    assert_retries(&backend, &service, EACH).await;

    backend.provider.lose_answers(true);
    for payment in ["2:b", "3:b"] {
        assert_eq!(service.retry(payment).await.unwrap().0, 500, "{payment}");
    }
    backend.provider.lose_answers(false);
    let answer = service.retry("2:b").await;
    backend.assert_paid_once("2:b", answer).await;
    assert_charged_but_not_booked(&backend, &service, "3:b").await;
}

#[tokio::test]
async fn a_receipt_outlasts_redis_and_an_outage_of_the_database_charges_nothing() {
    let backend = Backend::start(1).await;
    let service = backend.service("axum");
    let _process = service.start().await;
    let answers = join_all(EACH.map(|payment| service.retry(payment))).await;
    let_hours_pass(&backend, 24);
    for (payment, first) in EACH.into_iter().zip(answers) {
        assert_eq!(service.status(payment, 900).await, Some(422));
        assert_eq!(service.retry(payment).await, first);
        backend.assert_paid_once(payment, first).await;
    }
    drop(backend.postgres);
    for payment in ["1:b", "2:b", "3:b"] {
        assert_eq!(service.status(payment, 500).await, Some(503), "{payment}");
        assert!(backend.provider.charges(payment).is_empty());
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
    assert!(matches!(status, Some(500 | 503)), "{status:?}");
    assert_eq!(backend.booking("1:a").await, None);
    let answer = service.retry("1:a").await;
    backend.assert_paid_once("1:a", answer).await;
}

macro_rules! tests_of {
    ($($framework:ident),+) => {$(
        mod $framework {
            #[tokio::test]
            async fn a_payment_survives_a_hang_up_and_a_rollout() {
                super::each_framework::hang_up_and_rollout(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn a_rollout_under_load_gives_no_503() {
                crate::payments::rush::rollout(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn keys_are_checked_and_each_refusal_has_its_status() {
                super::each_framework::keys_and_refusals(stringify!($framework)).await;
            }
        }
    )+};
}

// `scripts/test more recipes` builds the services for tonic and actix.
tests_of!(axum, tonic, actix);
