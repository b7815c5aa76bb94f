//! After a disconnect, a function that borrows is rolled back, and any other one finishes.

use super::*;
use lock_tests::DEADLINE;
use std::borrow::Cow;
use std::sync::Arc;
use tokio::sync::Notify;

type Done = Result<(), Error>;

/// Holds a body after its start.
#[derive(Default)]
struct Gate {
    reached: Notify,
    open: Notify,
}

impl Gate {
    async fn pass(&self) -> Done {
        self.reached.notify_one();
        self.open.notified().await;
        Ok(())
    }
}

#[derive(Clone)]
struct Shop {
    db: SqlitePool,
    gate: Arc<Gate>,
}

/// Drops the caller while its body runs, and returns whether the body has committed afterwards.
async fn finishes<F: Future<Output = Done>>(call: impl FnOnce(Shop) -> F) -> bool {
    let (db, gate, locks) = (sqlite().await, Arc::<Gate>::default(), alone());
    let shop = Shop {
        db: db.clone(),
        gate: gate.clone(),
    };
    tokio::select! {
        ended = locks.scope(call(shop)) => panic!("{ended:?}"),
        () = gate.reached.notified() => {}
    }

    gate.open.notify_one();
    assert_eq!(locks.shutdown(DEADLINE).await.stopped, 0);
    !records(&db).await.is_empty()
}

#[derive(Serialize)]
struct Order<'a> {
    cents: u8,
    note: &'a str,
}

const ORDER: Order<'_> = Order { cents: 1, note: "" };

/// Whether a function with this further parameter finishes. Its type stays tokens, as in a user's source.
macro_rules! finishes_with {
    ($value:expr => $($ty:tt)+) => {{
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [other, shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
        async fn pay(shop: Shop, id: u8, other: $($ty)+) -> Done {
            shop.gate.pass().await
        }

        finishes(|shop| pay(shop, 1, $value)).await
    }};
}

#[tokio::test]
async fn a_borrow_at_any_depth_stops_the_body() {
    assert!(!finishes_with!("" => &str));
    assert!(!finishes_with!(None => Option<&str>));
    assert!(!finishes_with!(vec![] => Vec<(u8, [&str; 1])>));
    assert!(!finishes_with!(Box::new([]) => Box<[&str]>));
    assert!(!finishes_with!(ORDER => Order<'_>));
    assert!(!finishes_with!(Box::new(1) => Box<dyn Send + '_>));
    assert!(!finishes_with!(1 => impl Send + '_));
}

#[tokio::test]
async fn static_references_and_the_arguments_of_callbacks_are_no_borrows() {
    assert!(finishes_with!("" => &'static str));
    assert!(finishes_with!(None => Option<&'static str>));
    assert!(finishes_with!("".into() => Cow<'static, str>));
    assert!(finishes_with!(str::len => fn(&str) -> usize));
    assert!(finishes_with!(Box::new(str::len) => Box<dyn Fn(&str) -> usize + Send>));
    assert!(finishes_with!(str::len => impl for<'a> Fn(&'a str) -> usize + Send + 'static));
}

#[tokio::test]
async fn a_borrow_counts_only_if_it_reaches_the_body() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [shop.gate], key = name, ttl = "30s", database = shop.db, transaction = _tx)]
    async fn in_the_key(shop: Shop, id: u8, name: Cow<'_, str>) -> Done {
        shop.gate.pass().await
    }
    #[distributed_lock(once_per = "pay:{cents}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    async fn skipped(shop: Shop, Order { cents, .. }: Order<'_>) -> Done {
        shop.gate.pass().await
    }
    #[distributed_lock(once_per = "pay:{cents}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    async fn bound(shop: Shop, Order { cents, note }: Order<'_>) -> Done {
        shop.gate.pass().await
    }
    #[distributed_lock(once_per = "pay:{order.cents}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    #[expect(clippy::manual_async_fn, reason = "this shape is under test")]
    fn not_captured(shop: Shop, order: Order<'_>) -> impl Future<Output = Done> {
        async move { shop.gate.pass().await }
    }
    #[distributed_lock(once_per = "pay:{order.cents}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    #[expect(clippy::manual_async_fn, reason = "this shape is under test")]
    fn captured(shop: Shop, order: Order<'_>) -> impl Future<Output = Done> {
        async move {
            assert_eq!(order.note, "");
            shop.gate.pass().await
        }
    }

    assert!(finishes(|shop| in_the_key(shop, 1, "account".into())).await);
    assert!(finishes(|shop| skipped(shop, ORDER)).await);
    assert!(!finishes(|shop| bound(shop, ORDER)).await);
    assert!(finishes(|shop| not_captured(shop, ORDER)).await);
    assert!(!finishes(|shop| captured(shop, ORDER)).await);
}

#[tokio::test]
async fn a_borrow_that_is_copied_or_compiled_out_does_not_count() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    async fn copied(shop: Shop, (&id, cents): (&u8, u8)) -> Done {
        shop.gate.pass().await
    }
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [shop.gate], ttl = "30s", database = shop.db, transaction = _tx)]
    async fn compiled_out(shop: Shop, id: u8, #[cfg(not(test))] note: Option<&str>) -> Done {
        shop.gate.pass().await
    }

    assert!(finishes(|shop| copied(shop, (&1, 1))).await);
    assert!(finishes(|shop| compiled_out(shop, 1)).await);
}

#[async_trait::async_trait]
trait Service {
    async fn by_reference(&self, id: u8) -> Done;
    async fn with_note(self: Arc<Self>, id: u8, note: Option<&str>) -> Done;
    async fn with_placeholder(self: Arc<Self>, id: u8, note: Option<&str>) -> Done;
    async fn with_pattern(self: Arc<Self>, order: Order<'_>) -> Done;
    async fn owned(self: Arc<Self>, id: impl Serialize + Send + 'static) -> Done;
    async fn with_pool_in_pattern(shop: Shop, id: u8) -> Done;
}

#[async_trait::async_trait]
impl Service for Shop {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.gate], ttl = "30s", database = self.db, transaction = _tx)]
    async fn by_reference(&self, id: u8) -> Done {
        self.gate.pass().await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.gate], ttl = "30s", database = self.db, transaction = _tx)]
    async fn with_note(self: Arc<Self>, id: u8, note: Option<&str>) -> Done {
        self.gate.pass().await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.gate], ttl = "30s", database = self.db, transaction = _tx)]
    async fn with_placeholder(self: Arc<Self>, id: u8, _: Option<&str>) -> Done {
        self.gate.pass().await
    }

    #[distributed_lock(once_per = "pay:{cents}", name = "pay", ignore = [self.gate], ttl = "30s", database = self.db, transaction = _tx)]
    async fn with_pattern(self: Arc<Self>, Order { cents, .. }: Order<'_>) -> Done {
        self.gate.pass().await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [self.gate], ttl = "30s", database = self.db, transaction = _tx)]
    async fn owned(self: Arc<Self>, id: impl Serialize + Send + 'static) -> Done {
        self.gate.pass().await
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [gate], ttl = "30s", database = db, transaction = _tx)]
    async fn with_pool_in_pattern(Shop { db, gate }: Shop, id: u8) -> Done {
        gate.pass().await
    }
}

#[tokio::test]
async fn the_lifetime_that_async_trait_adds_is_no_borrow() {
    assert!(!finishes(async |shop| shop.by_reference(1).await).await);
    assert!(!finishes(|shop| Arc::new(shop).with_note(1, None)).await);
    assert!(!finishes(|shop| Arc::new(shop).with_placeholder(1, None)).await);
    assert!(finishes(|shop| Arc::new(shop).with_pattern(ORDER)).await);
    assert!(finishes(|shop| Arc::new(shop).owned(1)).await);
    assert!(finishes(|shop| Shop::with_pool_in_pattern(shop, 1)).await);
}

#[tokio::test]
async fn a_disconnect_does_not_stop_a_commit_that_has_begun() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &PgPool, id: u8) -> Result<i64, Error> {
        book(tx, "account", "payment").await
    }

    let ((postgres, db), locks) = (start().await, alone());
    let gate = hold_commits(&postgres, &db).await;
    tokio::select! {
        ended = locks.scope(pay(&db, 1)) => panic!("{ended:?}"),
        () = until(&postgres, WAITING, "1") => {}
    }

    let (report, opened) = tokio::join!(biased; locks.shutdown(DEADLINE), gate.rollback());
    opened.unwrap();
    assert_eq!((report.stopped, &*rows(&postgres)), (0, "1"));
    assert_eq!(alone().scope(pay(&db, 1)).await.unwrap(), 0);
}

/// `docs/operations/rollouts.md` allows this change.
#[tokio::test]
async fn a_retry_gets_its_result_after_the_pool_has_moved_into_self() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = _tx)]
    async fn pay(db: SqlitePool, id: u8, cents: u32) -> Result<String, Error> {
        Ok("function".into())
    }

    struct Wallet(SqlitePool);

    impl Wallet {
        #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = self.0, transaction = _tx)]
        async fn pay(&self, id: u8, cents: u32) -> Result<String, Error> {
            Ok("method".into())
        }
    }

    let (db, locks) = (sqlite().await, alone());
    let wallet = Wallet(db.clone());
    let old = async |id| locks.scope(pay(db.clone(), id, 50)).await.unwrap();
    let new = async |id| locks.scope(wallet.pay(id, 50)).await.unwrap();

    assert_eq!([old(1).await, new(1).await], ["function"; 2]);
    assert_eq!([new(2).await, old(2).await], ["method"; 2]);
}
