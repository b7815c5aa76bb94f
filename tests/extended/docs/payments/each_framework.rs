//! What the services for axum, actix and tonic must all do.

use super::EACH;
use crate::point_of_no_return::provider::LIMIT;
use crate::point_of_no_return::service::Backend;
use futures_util::future::join_all;
use lock_tests::DEADLINE;
use lock_tests::http::send_half_a_request;

pub(crate) async fn hang_up_and_rollout(framework: &'static str) {
    let backend = Backend::start(1).await;
    let [old, new] = [(); 2].map(|()| backend.service(framework));
    let _new_process = new.start().await;
    // An open connection keeps a server running, so the two cases cannot share a process.
    for (payments, hangs_up) in [(EACH, true), (["1:b", "2:b", "3:b"], false)] {
        let mut process = old.start().await;
        backend.hold(&old, process.pid());
        let clients = join_all(payments.map(async |payment| {
            tokio::select! {
                answer = old.pay(payment, 500) => {
                    assert!(!hangs_up, "{payment}: {answer:?}");
                    backend.assert_paid_once(payment, answer).await;
                }
                () = backend.until_held(payments.len()), if hangs_up => {}
            }
        }));
        let rollout = async {
            backend.until_held(payments.len()).await;
            process.terminate();
            old.until_closed().await;
            if hangs_up {
                // Each payment keeps its lock for all the time that its retry waits.
                let retries = join_all(payments.map(|payment| new.status(payment, 500)));
                let statuses = tokio::join!(retries, new.status("1:same-balance", LIMIT));
                assert_eq!(statuses, (vec![Some(429); 3], Some(429)));
            }
            backend.release();
            assert!(process.finish().await.0.success());
        };
        tokio::join!(clients, rollout);
        for payment in payments {
            assert!(backend.booking(payment).await.is_some(), "{payment}");
            let answer = new.retry(payment).await;
            backend.assert_paid_once(payment, answer).await;
        }
    }
    assert_eq!(new.status("1:same-balance", LIMIT).await, Some(402));
}

pub(crate) async fn interrupt(framework: &'static str) {
    let backend = Backend::start(1).await;
    let service = backend.service(framework);
    let mut process = service.start().await;
    let _stalled = send_half_a_request(&service.address()).await;
    backend.hold(&service, process.pid());
    let (answer, ()) = tokio::join!(service.pay("2:a", 500), async {
        backend.until_held(1).await;
        process.interrupt();
        service.until_closed().await;
        backend.release();
        assert!(process.finish_within(2 * DEADLINE).await.0.success());
    });
    backend.assert_paid_once("2:a", answer).await;
}

pub(crate) async fn keys_and_refusals(framework: &'static str) {
    let backend = Backend::start(1).await;
    let service = backend.service(framework);
    let _process = service.start().await;
    let longest = "k".repeat(255);
    for customer in 1..=3 {
        // The provider has this charge under an id of 32 characters.
        let payment = &format!("{customer}:{longest}");
        let first = service.retry(payment).await;
        let quoted = service.retry(&format!("{customer}:\"{longest}\"")).await;
        assert_eq!(quoted, first);
        backend.assert_paid_once(payment, first).await;
        assert_eq!(service.status(payment, 900).await, Some(422));
        for _ in 0..2 {
            let declined = service.status(&format!("{customer}:b"), LIMIT + 1).await;
            assert_eq!(declined, Some(402));
        }
    }
    backend.fleet.servers()[0].kill();
    let too_long = format!("2:{longest}k");
    let invalid =
        ["2:", "2:\"\"", "2:undefined", "2:null", &too_long].map(|payment| (payment, 400));
    backend
        .assert_paid_once("1:a", service.pay("1:a", 500).await)
        .await;
    let outage = ["2:a", "3:a"].map(|payment| (payment, 503));
    let refusals = invalid.into_iter().chain(outage).chain([("x:a", 401)]);
    join_all(refusals.map(async |(payment, status)| {
        assert_eq!(service.status(payment, 500).await, Some(status));
        assert_eq!(backend.provider.charges(payment), [] as [u64; 0]);
        assert_eq!(backend.booking(payment).await, None);
    }))
    .await;
}

macro_rules! tests_of {
    ($($framework:ident),+) => {$(
        mod $framework {
            #[tokio::test]
            async fn a_payment_survives_a_hang_up_and_a_rollout() {
                crate::docs::payments::each_framework::hang_up_and_rollout(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn ctrl_c_finishes_a_payment_although_a_connection_stays_open() {
                crate::docs::payments::each_framework::interrupt(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn a_rollout_under_load_gives_no_503() {
                crate::point_of_no_return::rush::rollout(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn keys_are_checked_and_each_refusal_has_its_status() {
                crate::docs::payments::each_framework::keys_and_refusals(stringify!($framework)).await;
            }
        }
    )+};
}

pub(crate) use tests_of;
