//! Many payments, which are each sent three times, while clients hang up and processes stop.

use super::provider::id;
use super::service::{Answer, Backend, Service};
use Recipe::{Balance, CardWithKeys, CardWithoutKeys};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Disk, Postgres, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A held payment from the balance keeps one of the ten connections of its pool.
const AT_ONCE: usize = 8;

/// A client in a storm hangs up after this time.
const PATIENCE: Duration = Duration::from_secs(1);

/// The service chooses the recipe by the last digit of the customer's number.
#[derive(Clone, Copy, PartialEq)]
enum Recipe {
    Balance = 1,
    CardWithKeys = 2,
    CardWithoutKeys = 3,
}

struct Rush {
    backend: Backend,
    recipes: &'static [Recipe],
    /// The first successful answer of each payment.
    receipts: RefCell<BTreeMap<usize, Answer>>,
}

impl Rush {
    async fn start(nodes: usize, recipes: &'static [Recipe]) -> Self {
        let backend = Backend::start(nodes).await;
        backend.fleet.bootstrap().await;
        Self {
            backend,
            recipes,
            receipts: RefCell::default(),
        }
    }

    fn recipe(&self, payment: usize) -> Recipe {
        self.recipes[payment % self.recipes.len()]
    }

    /// All customers use the same key.
    fn name(&self, payment: usize) -> String {
        format!("{}:k", payment * 10 + self.recipe(payment) as usize)
    }

    /// Returns the status. All receipts of a payment must be equal.
    fn check(&self, payment: usize, answer: Option<Answer>) -> Option<u16> {
        let answer = answer?;
        if answer.0 == 200 {
            let mut receipts = self.receipts.borrow_mut();
            let first = receipts.entry(payment).or_insert_with(|| answer.clone());
            assert_eq!(*first, answer, "payment {payment}");
        }
        Some(answer.0)
    }

    /// Sends each payment once to each service.
    async fn send(&self, payments: Range<usize>, services: [&Service; 3]) {
        let clients = stream::iter(payments).for_each_concurrent(AT_ONCE, async |payment| {
            let name = &self.name(payment);
            let requests =
                services.map(async |service| self.check(payment, service.pay(name, 500).await));
            drop(timeout(PATIENCE, join_all(requests)).await);
        });
        clients.await;
    }

    /// Leaves six payments in the process, between their charge and their booking.
    async fn charge_six(&self, first: usize, service: &Service, process: &Peer) {
        let provider = &self.backend.provider;
        provider.hold(Some(process.pid()));
        let clients = (first..first + 6).map(async |payment| {
            let name = self.name(payment);
            tokio::select! {
                _ = service.retry(&name) => {}
                () = provider.until_called(&name) => {}
            }
        });
        join_all(clients).await;
    }

    /// Returns the last answer of each payment.
    async fn retry(&self, payments: Range<usize>, service: &Service) -> Vec<Option<Answer>> {
        let answers = stream::iter(payments).map(async |payment| {
            let answer = service.retry(&self.name(payment)).await;
            self.check(payment, answer.clone());
            answer
        });
        answers.buffered(AT_ONCE).collect().await
    }
}

/// One of two processes gets `SIGTERM`, while some of its requests run and others wait for their locks.
pub(crate) async fn rollout(framework: &'static str) {
    const PAYMENTS: usize = 48;
    let rush = Rush::start(1, &[Balance, CardWithKeys, CardWithoutKeys]).await;
    let services = [(); 2].map(|()| rush.backend.service(framework));
    let mut processes = join_all(services.iter().map(Service::start)).await;
    let old = processes[0].pid();
    let clients = stream::iter(0..PAYMENTS).for_each_concurrent(AT_ONCE, async |payment| {
        if payment == PAYMENTS / 4 {
            rush.backend.hold(&services[0], old);
        }
        let name = &rush.name(payment);
        // Some payments only go to the old process. The others also wait in the new one.
        let requests = [0, 0, payment % 2].map(|service| services[service].pay(name, 500));
        for answer in join_all(requests).await {
            let status = rush.check(payment, answer);
            assert_matches!(status, None | Some(200 | 429));
        }
    });
    tokio::join!(clients, async {
        rush.backend.until_held(AT_ONCE / 2).await;
        processes[0].terminate();
        services[0].until_closed().await;
        rush.backend.release();
        assert!(processes[0].finish().await.0.success());
    });
    let answers = rush.retry(0..PAYMENTS, &services[1]).await;
    for (payment, answer) in answers.into_iter().enumerate() {
        let name = rush.name(payment);
        rush.backend.assert_paid_once(&name, answer).await;
    }
}

/// If one of its processes is killed, PostgreSQL ends all others and recovers.
async fn crash(postgres: &Postgres) {
    let pid = postgres.query("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'");
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    let is_back = || {
        postgres
            .log()
            .matches("ready to accept connections")
            .count()
            == 2
    };
    eventually(4 * DEADLINE, "PostgreSQL has recovered", is_back).await;
}

/// Returns how many payments have a charge and are in doubt.
async fn storm() -> usize {
    const PAYMENTS: usize = 300;
    const ROUND: usize = 80;
    let rush = Rush::start(1, &[CardWithoutKeys, CardWithoutKeys, CardWithKeys]).await;
    let (backend, provider) = (&rush.backend, &rush.backend.provider);
    let redis = &backend.fleet.servers()[0];
    provider.hide_charges(true);
    let [frozen, killed, healthy] = &[(); 3].map(|()| {
        let mut service = backend.service("axum");
        service.variables.push(("POOL_SIZE", "1".to_owned()));
        service
    });
    let (mut frozen_process, mut killed_process, _healthy_process) =
        tokio::join!(frozen.start(), killed.start(), healthy.start());
    rush.send(0..54, [frozen, killed, healthy]).await;
    rush.charge_six(54, frozen, &frozen_process).await;
    frozen_process.pause();
    for (round, first) in (60..PAYMENTS).step_by(ROUND).enumerate() {
        rush.charge_six(first, killed, &killed_process).await;
        let clients = rush.send(first + 6..first + ROUND, [healthy, killed, healthy]);
        tokio::join!(clients, async {
            // The kill also hits other payments, each at a random step.
            sleep(Duration::from_millis(fastrand::u64(20..200))).await;
            killed_process.kill();
            provider.hold(None);
            match round {
                0 => redis.flush(),
                1 => redis.restart(Disk::Lose).await,
                _ => crash(&backend.postgres).await,
            }
            killed_process = killed.start().await;
        });
    }
    // These retries get the locks of the frozen process, which then continues its payments.
    let answers = rush.retry(54..60, healthy).await;
    assert!(answers.iter().flatten().any(|answer| answer.0 == 500));
    frozen_process.resume();
    frozen_process.terminate();
    assert!(frozen_process.finish().await.0.success());

    let answers = rush.retry(0..PAYMENTS, healthy).await;
    let (in_doubt, mut unbooked) = (backend.in_doubt().await, 0);
    for (payment, answer) in answers.into_iter().enumerate() {
        let name = rush.name(payment);
        if rush.recipe(payment) == CardWithoutKeys && matches!(answer, Some((500, _))) {
            let charges = provider.charges(&name).len();
            assert!(charges <= 1, "{name}: {charges} charges");
            assert!(in_doubt.contains(&format!("pay:{}", id(&name))), "{name}");
            assert!(!rush.receipts.borrow().contains_key(&payment), "{name}");
            unbooked += charges;
        } else {
            backend.assert_paid_once(&name, answer).await;
        }
    }
    unbooked
}

mod heavy {
    #[tokio::test]
    async fn no_card_is_charged_twice_and_each_charge_has_a_receipt_or_is_in_doubt() {
        let in_doubt = super::storm().await;
        // Each of the three kills has hit charges of the third recipe, and most payments were not hit.
        assert!((3..100).contains(&in_doubt), "{in_doubt}");
    }
}
