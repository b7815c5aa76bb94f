//! Methods in an `#[async_trait]` block. That macro runs first, and changes the methods before `#[distributed_lock]`
//! sees them.

use std::sync::Arc;

use async_trait::async_trait;
use lock_runtime::distributed_lock;

use crate::calls::functions::other_macros::{LockManager, Outcome, assert_holds};

#[async_trait]
trait Payments: Sync {
    async fn pay(&self, id: u64, note: &str) -> Outcome<String>;

    async fn change(&mut self, by: u64) -> Outcome<u64>;

    async fn end(self: Arc<Self>) -> Outcome<u64>;

    async fn move_stock(&self, amounts: (u64, u64), note: String) -> Outcome<String>;

    fn locks(&self) -> &LockManager;

    #[distributed_lock(key = "default:{id}", ttl = "8s", manager = self.locks())]
    async fn by_default(&self, id: u64) -> Outcome<u64> {
        assert_holds("default:7");
        Ok(id)
    }
}

struct Shop {
    region: String,
    count: u64,
    locks: LockManager,
}

fn shop() -> Shop {
    Shop {
        region: "eu".to_owned(),
        count: 1,
        locks: LockManager::in_memory(),
    }
}

#[async_trait]
impl Payments for Shop {
    #[distributed_lock(key = "{self.region}:{id}", ttl = "8s", lease = lease, manager = self.locks)]
    async fn pay(&self, id: u64, note: &str) -> Outcome<String> {
        tokio::task::yield_now().await;
        assert_holds("eu:7");
        if note.is_empty() {
            return Ok(String::new());
        }
        Ok(format!("{note} under {}", lease.key()))
    }

    #[distributed_lock(key = "{self.region}", ttl = "8s", manager = self.locks)]
    async fn change(&mut self, by: u64) -> Outcome<u64> {
        assert_holds("eu");
        self.count += by;
        Ok(self.count)
    }

    #[distributed_lock(key = "{self.region}", ttl = "8s", manager = self.locks)]
    async fn end(self: Arc<Self>) -> Outcome<u64> {
        assert_holds("eu");
        Ok(self.count)
    }

    #[distributed_lock(key = "{from}:{to}:{note}", ttl = "8s", manager = self.locks)]
    async fn move_stock(&self, (from, to): (u64, u64), mut note: String) -> Outcome<String> {
        assert_holds("1:2:a");
        note.push('b');
        Ok(note)
    }

    fn locks(&self) -> &LockManager {
        &self.locks
    }
}

#[tokio::test]
async fn methods_of_an_impl() -> Outcome<()> {
    let mut shop = shop();
    assert_eq!(shop.pay(7, "a").await?, "a under eu:7");
    assert_eq!(shop.pay(7, "").await?, "");
    assert_eq!(shop.change(2).await?, 3);
    assert_eq!(shop.move_stock((1, 2), "a".to_owned()).await?, "ab");
    assert_eq!(shop.locks.stats().acquired, 4);
    assert_eq!(Arc::new(shop).end().await?, 3);
    Ok(())
}

#[tokio::test]
async fn default_methods_and_trait_objects() -> Outcome<()> {
    let shop: Arc<dyn Payments + Send> = Arc::new(shop());
    assert_eq!(shop.by_default(7).await?, 7);
    let spawned = tokio::spawn(async move { shop.pay(7, "b").await });
    let paid = spawned.await.expect("no panic")?;
    assert_eq!(paid, "b under eu:7");
    Ok(())
}

#[async_trait(?Send)]
trait Local {
    async fn count(&self, values: std::rc::Rc<u8>) -> Outcome<u8>;
}

#[async_trait(?Send)]
impl Local for Shop {
    #[distributed_lock(key = "{values}", ttl = "8s", manager = self.locks)]
    async fn count(&self, values: std::rc::Rc<u8>) -> Outcome<u8> {
        tokio::task::yield_now().await;
        assert_holds("8");
        Ok(*values)
    }
}

#[tokio::test]
async fn methods_that_are_not_send() -> Outcome<()> {
    assert_eq!(shop().count(8.into()).await?, 8);
    Ok(())
}

#[async_trait]
trait Generic<T> {
    async fn first<'a>(&self, values: &'a [T]) -> Outcome<Option<&'a T>>
    where
        T: Sync;
}

#[async_trait]
impl<T: std::fmt::Debug> Generic<T> for Shop {
    #[distributed_lock(key = "{values:?}", ttl = "8s", on_busy = skip, manager = self.locks)]
    async fn first<'a>(&self, values: &'a [T]) -> Outcome<Option<&'a T>>
    where
        T: Sync,
    {
        assert_holds("[8, 9]");
        Ok(values.first())
    }
}

#[tokio::test]
async fn generic_methods() -> Outcome<()> {
    assert_eq!(shop().first(&[8, 9]).await?, Some(&8));
    Ok(())
}

#[async_trait]
trait Conditional {
    async fn double(&self, #[cfg(not(test))] off: String, #[cfg(test)] on: u8) -> Outcome<u8>;
}

#[async_trait]
impl Conditional for Shop {
    #[distributed_lock(key = "{on}", ttl = "8s", manager = self.locks)]
    async fn double(&self, #[cfg(not(test))] off: String, #[cfg(test)] on: u8) -> Outcome<u8> {
        assert_holds("4");
        Ok(on * 2)
    }
}

#[tokio::test]
async fn a_parameter_that_cfg_removes() -> Outcome<()> {
    assert_eq!(shop().double(4).await?, 8);
    Ok(())
}
