//! The services of `docs/payments.md`, as it prints or links them.

use super::provider::Provider;
use super::service::{Service, receipt};
use lock_tests::{Fleet, RedisServer};

#[test]
fn the_page_prints_the_files_that_are_tested() {
    let blocks = include_str!("../../../docs/payments.md").split("```rust\n");
    let printed = blocks.skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let files = [
        include_str!("../../recipes/payment.rs"),
        include_str!("../../recipes/axum.rs"),
    ];
    let without_title = files.map(|file| file.split_once("\n\n").unwrap().1);
    assert_eq!(printed.collect::<Vec<_>>(), without_title);
}

async fn hang_up_and_rollout(framework: &'static str) {
    let (fleet, provider) = (Fleet::start(3), Provider::start().await);
    let [old, new] = [(); 2].map(|()| Service::new(framework, &fleet, &provider));
    let _new_process = new.start().await;
    // An open connection keeps a server running, so the two cases cannot share a process.
    for (id, charge, hangs_up) in [("7:gone", 2, true), ("7:waits", 3, false)] {
        let mut process = old.start().await;
        provider.hold(Some(process.pid()));
        let client = async {
            if hangs_up {
                assert_eq!(old.hang_up(id, 500, &provider).await, None);
            } else {
                assert_eq!(old.pay(id, 500).await, Some(receipt(charge)));
            }
        };
        let rollout = async {
            provider.until_a_charge_is_held().await;
            process.terminate();
            if hangs_up {
                // The payment keeps its lock for all the time that this retry waits.
                assert_eq!(new.status(id, 500).await, Some(429));
            }
            old.until_status(503).await;
            provider.hold(None);
            assert!(process.finish().await.0.success());
        };
        tokio::join!(client, rollout);
        assert_eq!(new.pay(id, 500).await, Some(receipt(charge)));
        assert_eq!(provider.counts(id), (1, 1));
    }
}

async fn failures(framework: &'static str) {
    let (fleet, provider) = (Fleet::start(3), Provider::start().await);
    let service = Service::new(framework, &fleet, &provider);
    let process = service.start().await;
    for (failure, status, charge) in [("panic", None, 3), ("error", Some(500), 5)] {
        let id = &format!("7:{failure}");
        provider.answer_once(failure);
        assert_eq!(service.status(id, 500).await, status);
        for _ in 0..2 {
            assert_eq!(service.pay(id, 500).await, Some(receipt(charge)));
        }
        assert_eq!(provider.counts(id), (2, 1));
    }
    provider.hold(Some(process.pid()));
    let locks = fleet.patient_manager().await;
    let (status, ()) = tokio::join!(service.status("7:lost", 500), async {
        provider.until_a_charge_is_held().await;
        assert!(
            locks
                .force_release("pay:7:lost")
                .await
                .unwrap()
                .is_complete()
        );
    });
    assert_eq!((status, provider.counts("7:lost")), (Some(500), (1, 0)));
    provider.hold(None);
    assert_eq!(service.pay("7:lost", 500).await, Some(receipt(7)));
}

async fn refusals(framework: &'static str) {
    let (fleet, provider) = (Fleet::start(3), Provider::start().await);
    let service = Service::new(framework, &fleet, &provider);
    let _process = service.start().await;
    assert_eq!(service.pay("7:a", 500).await, Some(receipt(2)));
    assert_eq!(service.pay("8:a", 500).await, Some(receipt(3)));
    assert_eq!(service.status("7:a", 900).await, Some(422));
    assert_eq!(provider.counts("7:a"), (1, 1));
    fleet.servers()[1..].iter().for_each(RedisServer::kill);
    let long = format!("7:{}", "k".repeat(2000));
    for (id, status) in [("7:", 400), (&long, 400), ("x:a", 401), ("7:b", 503)] {
        assert_eq!(service.status(id, 500).await, Some(status), "{id}");
        assert_eq!(provider.counts(id), (0, 0));
    }
}

macro_rules! tests_of {
    ($($framework:ident),+) => {$(
        mod $framework {
            #[tokio::test]
            async fn a_payment_survives_a_hang_up_and_a_rollout() {
                super::hang_up_and_rollout(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn after_a_panic_an_error_or_a_lost_lock_the_provider_gets_the_same_id() {
                super::failures(stringify!($framework)).await;
            }

            #[tokio::test]
            async fn a_refused_request_gets_its_status_and_is_not_charged() {
                super::refusals(stringify!($framework)).await;
            }
        }
    )+};
}

// `scripts/test more recipes` builds the services for tonic and actix.
tests_of!(axum, tonic, actix);
