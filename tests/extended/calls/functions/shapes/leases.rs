//! `lease = name`, together with the other options for a held lock.

use std::pin::Pin;
use std::time::Duration;

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{LockManager, Outcome, locks};

struct Service {
    locks: LockManager,
    renews: bool,
}

impl Service {
    #[distributed_lock(
        key = "{id}",
        ttl = "8s",
        on_lost = cancel,
        extend = self.renews,
        max_hold = Duration::from_mins(1),
        lease = lease,
        fenced = !self.renews,
        manager = self.locks
    )]
    async fn with_all_options(&self, id: u8) -> Outcome<String> {
        assert!(!lease.is_lost());
        tokio::task::yield_now().await;
        Ok(lease.key().to_owned())
    }

    #[distributed_lock(key = "outer", ttl = "8s", lease = lease, manager = self.locks)]
    async fn nested(&self) -> Outcome<[String; 3]> {
        let before = lease.key().to_owned();
        let inner = self.with_all_options(7).await?;
        Ok([before, inner, lease.key().to_owned()])
    }
}

#[distributed_lock(key = "a:{id}", ttl = "8s", lease = _not_used, manager = locks())]
async fn unused_lease(id: u8) -> Outcome<u8> {
    Ok(id)
}

#[distributed_lock(key = "b:{id}", ttl = "8s", lease = lease, manager = locks())]
fn boxed(id: u8) -> Pin<Box<dyn Future<Output = Outcome<usize>> + Send>> {
    Box::pin(async move { Ok(lease.key().len() + usize::from(id)) })
}

#[distributed_lock(key = "above", ttl = "8s", lease = above, manager = locks())]
#[distributed_lock(key = "below", ttl = "8s", lease = below, manager = locks())]
async fn stacked() -> Outcome<(String, String)> {
    Ok((above.key().to_owned(), below.key().to_owned()))
}

macro_rules! leased {
    ($name:ident, $lease:ident, $extend:expr, $body:block) => {
        #[distributed_lock(key = "m", ttl = "8s", lease = $lease, extend = $extend, manager = locks())]
        async fn $name() -> Outcome<String> $body
    };
}

leased!(made, held, false, { Ok(held.key().to_owned()) });

fn require_send<F: Future + Send>(future: F) -> F {
    future
}

#[tokio::test]
async fn the_lease_belongs_to_the_lock_of_the_function() -> Outcome<()> {
    for renews in [true, false] {
        let service = Service {
            locks: locks(),
            renews,
        };
        let seen = require_send(service.nested()).await?;
        assert_eq!(seen, ["outer", "7", "outer"]);
    }
    assert_eq!(unused_lease(8).await?, 8);
    assert_eq!(boxed(8).await?, 11);
    let both = stacked().await?;
    assert_eq!(both, ("above".to_owned(), "below".to_owned()));
    assert_eq!(made().await?, "m");
    Ok(())
}
