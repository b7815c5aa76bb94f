//! The recipe of `docs/recipes/stored-cart.md` in real processes, and the guide's advice for shared stock.

use super::carts::buy;
use super::{block, replica};
use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Fleet, eventually};
use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../../docs/recipes/stored-cart.md");

const CART: &str = "SELECT string_agg(item || 'x' || quantity, ' ' ORDER BY item) FROM cart_lines";
const SOLD: &str = "SELECT string_agg(item || 'x' || quantity, ' ' ORDER BY item) FROM order_lines";
const STOCK: &str = "SELECT string_agg(stock::text, ' ' ORDER BY id) FROM items";
const ORDERS: &str = "SELECT count(*) FROM orders";

struct Shop {
    fleet: Fleet,
    postgres: Postgres,
    db: PgPool,
}

impl Shop {
    /// Customer 7 has two lines in the cart.
    async fn start() -> Self {
        let (postgres, db) = start().await;
        postgres.query(block(PAGE, "# ", "sql"));
        postgres.query("INSERT INTO items VALUES (1, 10), (2, 10), (3, 10)");
        postgres.query("INSERT INTO cart_lines VALUES (7, 1, 2), (7, 2, 1)");
        let fleet = Fleet::start(1);
        Self {
            fleet,
            postgres,
            db,
        }
    }

    fn replica(&self, arguments: &[&str]) -> Peer {
        replica(
            &self.fleet,
            &self.postgres,
            &[&["stored-carts"], arguments].concat(),
        )
    }

    /// Each purchase waits before it writes to this table, until the returned transaction ends.
    async fn close_gate(&self, table: &str) -> sqlx::PgTransaction<'static> {
        let mut gate = self.db.begin().await.unwrap();
        let close = sqlx::AssertSqlSafe(format!("LOCK {table} IN SHARE MODE"));
        sqlx::raw_sql(close).execute(&mut *gate).await.unwrap();
        gate
    }

    /// Both tabs read the cart before either has taken it.
    async fn buy_in_two_tabs(&self, arguments: &[&str]) -> [String; 2] {
        let [mut one, mut other] = [(); 2].map(|()| self.replica(arguments));
        let gate = self.close_gate("cart_lines").await;
        let first = buy(&mut one, "7 first-tab 0");
        let second = async {
            until(&self.postgres, WAITING, "1").await;
            let open = async {
                let is_waiting = || !self.fleet.servers()[0].keys("*customer:7*wait*").is_empty();
                eventually(DEADLINE, "the second tab waits for the lock", is_waiting).await;
                gate.rollback().await.unwrap();
            };
            tokio::join!(buy(&mut other, "7 second-tab 0"), open).0
        };
        tokio::join!(first, second).into()
    }
}

/// What an edit of the cart runs first.
const RAISE: &str = "INSERT INTO cart_versions VALUES (7, 1) ON CONFLICT (customer) DO UPDATE SET version = cart_versions.version + 1";

#[tokio::test]
async fn two_tabs_make_one_order_a_retry_gets_its_result_and_a_reused_key_422() {
    let shop = Shop::start().await;
    assert_eq!(shop.buy_in_two_tabs(&[]).await, ["order 1", "Changed"]);

    let mut replica = shop.replica(&[]);
    assert_eq!(buy(&mut replica, "7 first-tab 0").await, "order 1");
    assert_eq!(buy(&mut replica, "7 reloaded 1").await, "Empty");
    shop.postgres
        .query(&format!("{RAISE}; INSERT INTO cart_lines VALUES (7, 3, 1)"));
    assert_eq!(buy(&mut replica, "7 first-tab 0").await, "order 1");
    assert_eq!(buy(&mut replica, "7 first-tab 2").await, "422");
    assert_eq!(buy(&mut replica, "7 unseen 1").await, "Changed");
    let books = [CART, SOLD, STOCK].map(|sql| shop.postgres.query(sql));
    assert_eq!(books, ["3x1", "1x2 2x1", "8 9 10"]);
    assert_eq!(buy(&mut replica, "7 seen 2").await, "order 2");
}

#[distributed_lock(once_per = "deployed-cart:{id}", name = "cart", ignore = [_lines], database = db, transaction = _tx)]
async fn deployed(db: &PgPool, id: u8, _lines: u8) -> Result<String, Error> {
    Ok("old".to_owned())
}

#[distributed_lock(once_per = "deployed-cart:{id}", name = "cart", ignore = [_lines], database = db, transaction = _tx)]
async fn upgraded(db: &PgPool, id: u8, _lines: u8, version: Option<i64>) -> Result<String, Error> {
    Ok(format!("{version:?}"))
}

#[tokio::test]
async fn a_deployed_copy_can_add_the_version_in_a_rollout() {
    let (_postgres, db) = start().await;
    let rollout = async {
        deployed(&db, 1, 2).await?;
        assert_eq!(upgraded(&db, 1, 0, None).await?, "old");
        upgraded(&db, 2, 2, None).await?;
        assert_eq!(deployed(&db, 2, 0).await?, "None");
        upgraded(&db, 2, 2, Some(5)).await
    };
    assert_eq!(lock_error(alone().scope(rollout).await).http_status(), 422);
}

#[tokio::test]
async fn without_the_second_read_two_tabs_make_two_orders() {
    let shop = Shop::start().await;
    assert_eq!(
        shop.buy_in_two_tabs(&["control"]).await,
        ["order 1", "order 2"]
    );
}

#[tokio::test]
async fn a_cart_that_changes_during_the_purchase_is_kept_and_needs_a_new_key() {
    for (change, cart) in [
        ("INSERT INTO cart_lines VALUES (7, 3, 1)", "1x2 2x1 3x1"),
        (
            "UPDATE cart_lines SET quantity = 5 WHERE item = 2",
            "1x2 2x5",
        ),
        ("DELETE FROM cart_lines WHERE item = 1", "2x1"),
    ] {
        let shop = Shop::start().await;
        let mut replica = shop.replica(&[]);
        let mut gate = shop.db.begin().await.unwrap();
        sqlx::raw_sql(RAISE).execute(&mut *gate).await.unwrap();
        let (outcome, ()) = tokio::join!(buy(&mut replica, "7 first 0"), async {
            until(&shop.postgres, WAITING, "1").await;
            sqlx::raw_sql(change).execute(&mut *gate).await.unwrap();
            gate.commit().await.unwrap();
        });
        assert_eq!([outcome, shop.postgres.query(CART)], ["Changed", cart]);

        assert_eq!(buy(&mut replica, "7 first 0").await, "Changed");
        assert_eq!(buy(&mut replica, "7 second 1").await, "order 1");
        assert_eq!(shop.postgres.query(SOLD), cart);
    }
}

#[tokio::test]
async fn a_sold_out_item_restores_the_cart_and_the_other_stock() {
    let shop = Shop::start().await;
    shop.postgres
        .query("UPDATE items SET stock = 0 WHERE id = 2");
    assert_eq!(buy(&mut shop.replica(&[]), "7 first 0").await, "SoldOut(2)");
    let books = [CART, ORDERS, STOCK].map(|sql| shop.postgres.query(sql));
    assert_eq!(books, ["1x2 2x1", "0", "10 0 10"]);
}

#[tokio::test]
async fn after_a_kill_and_an_outage_the_retry_buys_the_cart_once() {
    let shop = Shop::start().await;
    let [mut killed, mut other] = [(); 2].map(|()| shop.replica(&[]));
    let gate = shop.close_gate("order_lines").await;
    killed.write_line("7 first 0");
    until(&shop.postgres, WAITING, "1").await;
    killed.kill();
    gate.rollback().await.unwrap();

    shop.fleet.servers()[0].pause();
    other.write_line("7 first 0");
    let refusal = other.line().await;
    assert!(refusal.starts_with("failed"), "{refusal}");
    assert_eq!(shop.postgres.query(CART), "1x2 2x1");
    shop.fleet.servers()[0].resume();

    let order = buy(&mut other, "7 first 0").await;
    assert_eq!(buy(&mut other, "7 first 0").await, order);
    let books = [CART, ORDERS, STOCK].map(|sql| shop.postgres.query(sql));
    assert_eq!(books, ["", "1", "8 9 10"]);
}

/// Takes no lock for an item, as the guide advises for shared stock. Returns whether the cart is sold.
#[distributed_lock(once_per = "shared-stock:{id}", ttl = "30s", wait = "1m", max_hold = "2m", database = db, transaction = tx)]
async fn buy_shared(db: &PgPool, id: u32, items: BTreeSet<i64>) -> Result<Result<(), i64>, Error> {
    let guide = include_str!("../../../../docs/guide/payments.md");
    let statement = guide.split('`').find(|it| it.starts_with("UPDATE items"));
    for item in items {
        let update = sqlx::query(statement.unwrap()).bind(item).bind(1);
        if update.execute(&mut *tx).await?.rows_affected() == 0 {
            return Ok(Err(item));
        }
    }
    Ok(Ok(()))
}

#[tokio::test]
async fn overlapping_carts_without_item_keys_neither_deadlock_nor_oversell() {
    let Shop { postgres, db, .. } = Shop::start().await;
    postgres.query("DELETE FROM items; INSERT INTO items SELECT generate_series(0, 5), 20");
    let mut random = fastrand::Rng::with_seed(1);
    let carts: Vec<BTreeSet<i64>> = (0..80)
        .map(|_| (0..3).map(|_| random.i64(0..6)).collect())
        .collect();

    let calls = (0..)
        .zip(&carts)
        .map(|(id, cart)| alone().scope(buy_shared(&db, id, cart.clone())));
    let outcomes = join_all(calls).await;
    let mut stock = [20; 6];
    for (cart, outcome) in carts.iter().zip(outcomes) {
        if outcome.unwrap().is_ok() {
            for item in cart {
                stock[usize::try_from(*item).unwrap()] -= 1;
            }
        }
    }

    assert_eq!(stock.iter().min(), Some(&0));
    assert_eq!(
        postgres.query(STOCK),
        stock.map(|it| it.to_string()).join(" ")
    );
    assert!(!postgres.log().contains("deadlock"));
}
