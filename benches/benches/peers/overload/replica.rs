//! A service replica that uses this library or `rslock`.

use std::future::pending;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_benches::clients::Contender;
use lock_runtime::{LockError, LockManager, LockManagerBuilder, NodeSpec, Tls};
use lock_tests::{Authority, DEADLINE, ready};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::scenario::{Kind, Scenario, TTL};

/// The default of `rslock` for the longest pause between two attempts.
const RSLOCK_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) enum Replica {
    Ours(LockManager),
    Rslock(rslock::LockManager),
}

impl Replica {
    pub(super) async fn connect(
        scenario: &Scenario,
        urls: &[String],
        authority: Option<&Authority>,
    ) -> Self {
        let urls = urls.iter().map(String::as_str);
        if scenario.contender == Contender::Rslock {
            return Self::Rslock(rslock::LockManager::new(urls.collect()));
        }
        let nodes = urls.map(NodeSpec::from).map(|node| match authority {
            Some(authority) => node.tls(Tls::new().ca_pem(authority.pem())),
            None => node,
        });
        let mut builder = nodes.fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
        if let Some(node_timeout) = scenario.node_timeout {
            builder = builder.node_timeout(node_timeout);
        }
        let locks = builder.build().expect("the settings are invalid");
        ready(&locks).await;
        Self::Ours(locks)
    }

    pub(super) const fn manager(&self) -> Option<&LockManager> {
        match self {
            Self::Ours(locks) => Some(locks),
            Self::Rslock(_) => None,
        }
    }

    /// Makes one call for a random `id`, and returns whether it succeeded.
    pub(super) fn call(&self, scenario: &Scenario, id: u64) -> BoxFuture<'static, bool> {
        let Scenario { wait, body, .. } = *scenario;
        let key = format!("order:{id}");
        let locks = match self {
            Self::Ours(locks) => locks,
            Self::Rslock(locks) => return rslock_call(locks.clone(), key, wait, body).boxed(),
        };
        let request = match scenario.kind {
            Kind::Plain | Kind::Remember => locks.lock(key),
            Kind::HotKeys => locks.lock(format!("product:{}", id % 20)),
            Kind::Semaphores => locks.lock(format!("pool:{}", id % 5)).permits(10),
            Kind::SeveralKeys => locks.lock_all((0..3).map(|item| format!("{key}:{item}"))),
            Kind::Fenced => locks.lock(key).fenced(true),
        };
        let request = request.ttl(TTL).wait(wait);
        if scenario.kind == Kind::Remember {
            let request = request.remember(Duration::from_hours(1)).request(&id);
            let call = request.run(move |_| sleep(body).map(move |()| Ok::<_, LockError>(id)));
            call.map(|result| matches!(result, Ok(Ok(_)))).boxed()
        } else {
            request
                .run(move |_| sleep(body))
                .map(|result| result.is_ok())
                .boxed()
        }
    }

    /// Acquires a lock. The returned future keeps it, and completes when it is lost.
    pub(super) async fn hold(&self, key: String) -> BoxFuture<'static, ()> {
        match self {
            Self::Ours(locks) => {
                let (started, has_started) = oneshot::channel();
                let request = locks.lock(key).ttl(TTL).wait(DEADLINE);
                let call = request.run(move |_| {
                    started.send(()).ok();
                    pending::<()>()
                });
                let mut call = call.map(drop).boxed();
                tokio::select! {
                    () = &mut call => panic!("a free lock was not granted"),
                    _ = has_started => call,
                }
            }
            Self::Rslock(locks) => {
                let lock = locks.lock(key.as_str(), TTL).await;
                rslock_renew(locks.clone(), lock.expect("a free lock was not granted")).boxed()
            }
        }
    }
}

/// `rslock` limits the number of attempts but not their duration, so this repeats single attempts until `wait` is over.
async fn rslock_call(
    mut locks: rslock::LockManager,
    key: String,
    wait: Duration,
    body: Duration,
) -> bool {
    locks.set_retry(1, RSLOCK_PAUSE);
    let deadline = Instant::now() + wait;
    loop {
        if let Ok(lock) = locks.lock(key.as_str(), TTL).await {
            sleep(body).await;
            lock.release().await;
            return true;
        }
        let pause = RSLOCK_PAUSE.mul_f64(fastrand::f64());
        if Instant::now() + pause >= deadline {
            return false;
        }
        sleep(pause).await;
    }
}

/// Calls `extend` as often as this library renews. The `using` method of `rslock` would wait until 500 ms before the
/// expiry, which leaves too little time during a pause.
async fn rslock_renew(locks: rslock::LockManager, mut lock: rslock::Lock) {
    loop {
        let validity = Duration::from_millis(lock.validity_time as u64);
        let renewal = async {
            sleep(TTL / 3).await;
            locks.extend(&lock, TTL).await
        };
        let Ok(Ok(extended)) = timeout(validity, renewal).await else {
            return;
        };
        lock = extended;
    }
}
