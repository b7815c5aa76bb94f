//! Functions that return a future, and uses of the future of a guarded function.

use std::pin::Pin;
use std::rc::Rc;

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{LockManager, Outcome, assert_holds, locks};

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[distributed_lock(key = "f:{text}", ttl = "8s", manager = locks())]
fn boxed<'a>(text: &'a str) -> Pin<Box<dyn Future<Output = Outcome<&'a str>> + Send + 'a>> {
    let text = text.trim();
    Box::pin(async move {
        assert_holds("f:a");
        Ok(text)
    })
}

#[distributed_lock(key = "f", ttl = "8s", manager = locks())]
fn boxed_type_alias(value: u8) -> Boxed<'static, Outcome<u8>> {
    std::boxed::Box::pin(async move {
        assert_holds("f");
        if value == 0 {
            return Ok(1);
        }
        Ok(value)
    })
}

#[distributed_lock(key = "f:{value}", ttl = "8s", manager = locks())]
fn impl_future(value: u8) -> impl Future<Output = Outcome<u8>> + Send {
    let value = value + 1;
    async move {
        assert_holds("f:8");
        Ok(value)
    }
}

#[distributed_lock(key = "f:{value}", ttl = "8s", manager = locks())]
#[allow(clippy::manual_async_fn)]
fn borrowing_impl_future(value: &mut u8) -> impl Future<Output = Outcome<()>> {
    async {
        assert_holds("f:8");
        *value += 1;
        Ok(())
    }
}

#[tokio::test]
async fn functions_that_return_a_boxed_future() -> Outcome<()> {
    assert_eq!(boxed(" a ").await?, "a");
    assert_eq!(boxed_type_alias(8).await?, 8);
    assert_eq!(boxed_type_alias(0).await?, 1);
    Ok(())
}

#[tokio::test]
async fn functions_that_return_an_impl_future() -> Outcome<()> {
    assert_eq!(impl_future(7).await?, 8);
    let mut value = 8;
    borrowing_impl_future(&mut value).await?;
    assert_eq!(value, 9);
    Ok(())
}

#[distributed_lock(key = "f", ttl = "8s", manager = locks())]
async fn send(value: u8) -> Outcome<u8> {
    tokio::task::yield_now().await;
    assert_holds("f");
    Ok(value)
}

#[distributed_lock(key = "f", ttl = "8s", manager = locks())]
async fn not_send(value: Rc<u8>) -> Outcome<Rc<u8>> {
    let other = Rc::clone(&value);
    tokio::task::yield_now().await;
    assert_holds("f");
    drop(value);
    Ok(other)
}

fn require_send_and_sync<F: Send + Sync>(future: F) -> F {
    future
}

#[tokio::test]
async fn a_future_that_is_spawned() -> Outcome<()> {
    let spawned = tokio::spawn(require_send_and_sync(send(8)));
    assert_eq!(spawned.await.expect("no panic")?, 8);
    Ok(())
}

#[tokio::test]
async fn a_future_that_is_not_send() -> Outcome<()> {
    assert_eq!(*not_send(8.into()).await?, 8);
    let local = tokio::task::LocalSet::new();
    let spawned = local.run_until(async { tokio::task::spawn_local(not_send(8.into())).await });
    assert_eq!(*spawned.await.expect("no panic")?, 8);
    Ok(())
}

#[tokio::test]
async fn a_future_that_is_boxed() -> Outcome<()> {
    let calls: Vec<Boxed<'_, Outcome<u8>>> = vec![Box::pin(send(1)), Box::pin(send(2))];
    let mut sum = 0;
    for call in calls {
        sum += call.await?;
    }
    assert_eq!(sum, 3);
    Ok(())
}

macro_rules! chain {
    ($name:ident) => {
        #[distributed_lock(key = stringify!($name), ttl = "8s", manager = locks)]
        async fn $name(locks: &LockManager) -> Outcome<u8> {
            assert_holds(stringify!($name));
            Ok(1)
        }
    };
    ($name:ident $next:ident $($rest:ident)*) => {
        #[distributed_lock(key = stringify!($name), ttl = "8s", manager = locks)]
        async fn $name(locks: &LockManager) -> Outcome<u8> {
            let below = $next(locks).await?;
            assert_holds(stringify!($name));
            Ok(below + 1)
        }
        chain!($next $($rest)*);
    };
}

chain!(a b c d e f g h i j k l m n o p);

/// `spawn` makes the compiler check all nested futures. The default `recursion_limit` must be enough for that.
#[tokio::test]
async fn sixteen_nested_guarded_functions() -> Outcome<()> {
    let calls = tokio::spawn(async {
        let locks = locks();
        a(&locks).await.map(|depth| (depth, locks.stats().acquired))
    });
    assert_eq!(calls.await.expect("no panic")?, (16, 16));
    Ok(())
}

struct Basket {
    items: Vec<u8>,
}

impl Basket {
    #[distributed_lock(key = "basket", ttl = "8s", manager = locks())]
    fn add(&mut self, item: u8) -> Boxed<'_, Outcome<()>> {
        let items = &mut self.items;
        Box::pin(async move {
            assert_holds("basket");
            items.push(item);
            Ok(())
        })
    }
}

#[tokio::test]
async fn a_future_keeps_a_mutable_borrow_from_the_statements_before_it() -> Outcome<()> {
    let mut basket = Basket { items: vec![1] };
    basket.add(2).await?;
    assert_eq!(basket.items, [1, 2]);
    Ok(())
}
