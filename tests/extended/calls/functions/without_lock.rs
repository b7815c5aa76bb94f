//! No statement of a guarded function runs without the lock.
//!
//! Other attributes can rewrite a function before `#[distributed_lock]` sees it, and add statements for its parameters.
//! The short bodies in this file look similar to such statements, but must not run before the lock is held.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::Outcome;
use async_trait::async_trait;
use lock_runtime::{LockManager, distributed_lock};

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

static CHARGED: AtomicUsize = AtomicUsize::new(0);

#[allow(clippy::unnecessary_wraps)]
fn charge() -> Outcome<usize> {
    Ok(CHARGED.fetch_add(1, Ordering::SeqCst))
}

fn charge_without_result() {
    CHARGED.fetch_add(1, Ordering::SeqCst);
}

struct Charge(fn() -> Outcome<usize>);

impl Charge {
    fn charge(&self) -> Outcome<usize> {
        self.0()
    }
}

#[async_trait]
trait Shop: Sync {
    async fn call(&self) -> Outcome<usize>;

    async fn block(&self) -> Outcome<usize>;

    async fn parameter(&self, charge: fn() -> Outcome<usize>) -> Outcome<usize>;

    async fn no_self(charge: fn() -> Outcome<usize>) -> Outcome<usize>
    where
        Self: Sized;

    #[distributed_lock(key = "order", ttl = "8s")]
    async fn by_default(&self) -> Outcome<usize> {
        charge()
    }

    #[distributed_lock(key = "order", ttl = "8s", on_busy = skip)]
    async fn nothing(&self) -> Outcome<()> {
        charge_without_result();
        Ok(())
    }
}

struct Stock;

#[async_trait]
#[allow(unused_braces, clippy::let_and_return)]
impl Shop for Stock {
    #[distributed_lock(key = "order", ttl = "8s")]
    async fn call(&self) -> Outcome<usize> {
        charge()
    }

    #[distributed_lock(key = "order", ttl = "8s")]
    async fn block(&self) -> Outcome<usize> {
        { charge() }
    }

    #[distributed_lock(key = "order", ttl = "8s")]
    async fn parameter(&self, charge: fn() -> Outcome<usize>) -> Outcome<usize> {
        charge()
    }

    #[distributed_lock(key = "order", ttl = "8s")]
    async fn no_self(charge: fn() -> Outcome<usize>) -> Outcome<usize> {
        let charged = { charge() };
        charged
    }
}

#[distributed_lock(key = "order", ttl = "8s")]
#[allow(clippy::let_and_return, clippy::manual_async_fn)]
fn block() -> impl Future<Output = Outcome<usize>> {
    async move {
        let charged = charge();
        charged
    }
}

#[distributed_lock(key = "order", ttl = "8s")]
#[allow(clippy::let_and_return)]
fn boxed(is_paid: bool) -> Boxed<Outcome<usize>> {
    Box::pin(async move {
        if is_paid {
            return Ok(0);
        }
        let charged = charge();
        charged
    })
}

#[distributed_lock(key = "order", ttl = "8s")]
fn let_else(paid: Option<usize>) -> Boxed<Outcome<usize>> {
    Box::pin(async move {
        let Some(paid) = paid else { return charge() };
        Ok(paid)
    })
}

#[distributed_lock(key = "order", ttl = "8s")]
#[allow(clippy::let_and_return)]
fn method(charge: Charge) -> Boxed<Outcome<usize>> {
    Box::pin(async move {
        let charge = { charge.charge() };
        charge
    })
}

async fn call_all() -> Vec<Outcome<usize>> {
    vec![
        Stock.call().await,
        Stock.block().await,
        Stock.parameter(charge).await,
        Stock::no_self(charge).await,
        Stock.by_default().await,
        Stock.nothing().await.map(|()| 0),
        block().await,
        boxed(false).await,
        boxed(true).await,
        let_else(None).await,
        let_else(Some(1)).await,
        method(Charge(charge)).await,
    ]
}

#[tokio::test]
async fn no_statement_runs_in_an_outage_or_while_the_lock_is_busy() {
    for outcome in LockManager::unavailable().scope(call_all()).await {
        assert!(outcome.is_err_and(|error| error.is_outage()));
    }
    assert_eq!(CHARGED.load(Ordering::SeqCst), 0);

    let locks = LockManager::in_memory();
    let held = locks
        .lock("order")
        .ttl(Duration::from_mins(1))
        .acquire()
        .await
        .expect("free");
    let outcomes = locks.scope(call_all()).await;
    assert_eq!(
        outcomes.iter().filter(|outcome| outcome.is_ok()).count(),
        1,
        "only the function with `on_busy = skip` succeeds"
    );
    assert_eq!(CHARGED.load(Ordering::SeqCst), 0);

    held.release().await.expect("released");
    for outcome in locks.scope(call_all()).await {
        outcome.expect("the lock is free");
    }
    // Two of the twelve calls are already paid.
    assert_eq!(CHARGED.load(Ordering::SeqCst), 10);
}

/// The body has a variable with the same name.
#[tokio::test]
async fn the_key_uses_the_parameter_and_not_a_variable_of_the_body() {
    #[distributed_lock(key = "{id}", ttl = "8s", lease = lease)]
    #[allow(clippy::manual_async_fn)]
    fn renamed(id: u8, other: u8) -> impl Future<Output = Outcome<(String, u8)>> {
        async move {
            let id = other;
            Ok((lease.key().to_string(), id))
        }
    }

    let locks = LockManager::in_memory();
    let (key, id) = locks.scope(renamed(1, 2)).await.expect("free");
    assert_eq!((&*key, id), ("1", 2));
}
