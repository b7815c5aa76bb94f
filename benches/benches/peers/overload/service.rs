//! The servers, their service replicas, and the work that runs on those throughout.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use lock_benches::figures::number;
use lock_benches::limiter::Limiter;
use lock_benches::servers;
use lock_runtime::LockManager;
use lock_tests::{Authority, Fleet};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::neighbour;
use super::replica::Replica;
use super::scenario::{BODY, COMMANDS_PER_SECOND, Incident, JOB_PERIOD, Scenario, TTL};

#[derive(Default)]
pub(super) struct Counts {
    pub(super) lost_locks: AtomicU32,
    pub(super) job_runs: AtomicU32,
    pub(super) terms: AtomicU32,
}

pub(super) struct Service {
    /// Dropping the set cancels the tasks.
    tasks: JoinSet<()>,
    pub(super) counts: Arc<Counts>,
    pub(super) replicas: Vec<Replica>,
    pub(super) limiters: Vec<Limiter>,
    pub(super) fleet: Fleet,
}

impl Service {
    pub(super) async fn start(scenario: &Scenario) -> Self {
        let authority = scenario.has_tls.then(Authority::default);
        let certificate = authority.as_ref().map(Authority::certificate);
        let mut limiters = Vec::new();
        let (urls, fleet) = if let Incident::Neighbour(_) = scenario.incident {
            let fleet = neighbour::start_servers(scenario.servers).await;
            (fleet.urls(), fleet)
        } else {
            let fleet = servers::start(scenario.servers).await;
            limiters.extend(fleet.servers().iter().map(|server| {
                Limiter::start(server.address(), COMMANDS_PER_SECOND, certificate.as_ref())
            }));
            let urls = limiters.iter().map(|limiter| limiter.url().to_owned());
            (urls.collect(), fleet)
        };
        let mut service = Self {
            tasks: JoinSet::new(),
            counts: Arc::default(),
            replicas: Vec::new(),
            limiters,
            fleet,
        };
        for index in 0..scenario.replicas {
            let replica = Replica::connect(scenario, &urls, authority.as_ref()).await;
            let held = replica.hold(format!("held:{index}")).await;
            let counts = Arc::clone(&service.counts);
            service.tasks.spawn(async move {
                held.await;
                counts.lost_locks.fetch_add(1, Relaxed);
            });
            if let Some(locks) = replica.manager().filter(|_| scenario.has_job_and_leader) {
                service.repeat_job(locks);
                service.campaign(locks);
            }
            service.replicas.push(replica);
        }
        service
    }

    fn repeat_job(&mut self, locks: &LockManager) {
        let counts = Arc::clone(&self.counts);
        let job = locks.lock("report").ttl(TTL).every(JOB_PERIOD);
        let repeat = locks.repeat(move || {
            let counts = Arc::clone(&counts);
            job.clone().run(move |_| async move {
                sleep(BODY).await;
                counts.job_runs.fetch_add(1, Relaxed);
            })
        });
        self.tasks.spawn(async move {
            let _ = repeat.await;
        });
    }

    fn campaign(&mut self, locks: &LockManager) {
        let counts = Arc::clone(&self.counts);
        let lead = locks.lead("leader").ttl(TTL).run(move |_| {
            counts.terms.fetch_add(1, Relaxed);
            pending::<()>()
        });
        self.tasks.spawn(async move {
            let _ = lead.await;
        });
    }

    fn managers(&self) -> impl Iterator<Item = &LockManager> {
        self.replicas.iter().filter_map(Replica::manager)
    }

    pub(super) fn unconfirmed_results(&self) -> f64 {
        let counts = self
            .managers()
            .map(|locks| locks.stats().results_unconfirmed);
        number(counts.sum::<u64>())
    }

    /// Stops the managers, so that their retries do not use the CPU during later scenarios.
    pub(super) async fn shut_down(&self) {
        let shutdowns = self.managers().map(|locks| locks.shutdown(Duration::ZERO));
        join_all(shutdowns).await;
    }
}
