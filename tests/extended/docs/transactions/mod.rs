//! The recipes with a database, as the README, the guide and `docs/recipes` print them.

mod bookings;
pub(crate) mod calls;
mod carts;
mod drivers;
mod erasure;
mod extension;
mod handler;
mod long_form;
mod lookup;
mod refusal;
mod relay;
mod restore;
mod stored_carts;
mod totals;
mod webhooks;
mod without_redis;

use crate::transactions::*;
use lock_tests::Fleet;
use lock_tests::processes::{Peer, example};

/// Returns the page's first block in this language after `heading`.
fn block<'a>(page: &'a str, heading: &str, language: &str) -> &'a str {
    let (_, section) = page.split_once(heading).unwrap();
    let (_, rest) = section.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

fn with_prefix(prefix: &str) -> LockManager {
    let locks = LockManager::builder().node("memory()").prefix(prefix);
    locks.build().unwrap()
}

fn client_key(number: u128) -> lock_runtime::IdempotencyKey {
    number.to_string().parse().unwrap()
}

const BALANCE: &str = "SELECT cents FROM accounts WHERE id = 7";

/// Creates the tables of `docs/guide/payments.md`, and an account for customer 7.
async fn account_with_100_cents() -> (Postgres, PgPool) {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/guide/payments.md");
    postgres.query(block(page, "## Work in your database", "sql"));
    postgres.query("INSERT INTO accounts VALUES (7, 100)");
    (postgres, db)
}

/// Starts `service.rs`.
pub(crate) fn replica(fleet: &Fleet, postgres: &Postgres, arguments: &[&str]) -> Peer {
    start_program("recipes_service", fleet, postgres, arguments)
}

fn start_program(name: &str, fleet: &Fleet, postgres: &Postgres, arguments: &[&str]) -> Peer {
    let mut command = example(name);
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    command.env("DATABASE_URL", postgres.url()).args(arguments);
    Peer::start(command)
}

mod entries {
    use super::*;
    include!("withdraw.rs");
    include!("fee.rs");

    async fn account_with_100_cents() -> (Postgres, PgPool) {
        let (postgres, db) = start().await;
        postgres.query("CREATE TABLE entries AS SELECT 1::bigint AS account, 100::bigint AS cents");
        (postgres, db)
    }

    #[tokio::test]
    async fn callers_that_share_no_lock_do_not_overdraw_the_account() {
        let (postgres, db) = account_with_100_cents().await;
        // Both callers read the balance before either can write.
        let mut gate = db.begin().await.unwrap();
        let close = sqlx::query("LOCK entries IN SHARE MODE");
        close.execute(&mut *gate).await.unwrap();
        let writers =
            "SELECT count(*) FROM pg_locks WHERE NOT granted AND relation = 'entries'::regclass";
        let (first, second, ()) = tokio::join!(
            alone().scope(withdraw(&db, 1, 60)),
            alone().scope(withdraw(&db, 1, 60)),
            async {
                until(&postgres, writers, "2").await;
                gate.rollback().await.unwrap();
            }
        );
        assert!(first.is_ok() != second.is_ok(), "{first:?} {second:?}");
        assert_eq!(postgres.query("SELECT sum(cents) FROM entries"), "40");
    }

    #[tokio::test]
    async fn the_fee_is_charged_once_and_claims_the_account() {
        let (postgres, db) = account_with_100_cents().await;
        let three_o_clock = std::time::UNIX_EPOCH + Duration::from_hours(482_139);
        for _replica in 0..2 {
            let locks = LockManager::in_memory_at(three_o_clock);
            locks.scope(charge_fee(&db)).await.unwrap();
        }
        assert_eq!(postgres.query("SELECT sum(cents) FROM entries"), "95");
        let claimed = "SELECT count(*) FROM lock_claims_v1 WHERE key = 'account:1'";
        assert_eq!(postgres.query(claimed), "1");
    }
}

mod debits {
    use super::*;
    use calls::pay::charge as debit;
    use futures_util::future::join_all;

    /// Retries, as a client does, while the call finds its lock busy or loses it to another one.
    async fn until_decided(locks: LockManager, db: PgPool, key: u128) -> bool {
        let deadline = std::time::Instant::now() + lock_tests::DEADLINE;
        loop {
            let call = debit(db.clone(), 7, client_key(key), 30);
            match locks.scope(call).await {
                Ok(outcome) => return outcome.is_ok(),
                Err(error) => assert!(std::time::Instant::now() < deadline, "{error}"),
            }
        }
    }

    #[tokio::test]
    async fn replicas_without_a_shared_redis_neither_overdraw_nor_repeat() {
        let (postgres, db) = account_with_100_cents().await;
        let replica = |locks: LockManager| {
            join_all((0..5).map(|key| until_decided(locks.clone(), db.clone(), key)))
        };
        let (first, second) = tokio::join!(replica(alone()), replica(alone()));
        assert_eq!(first, second);
        assert_eq!(first.iter().filter(|paid| **paid).count(), 3);
        assert_eq!(postgres.query(BALANCE), "10");
    }

    #[tokio::test]
    async fn a_paid_request_is_never_declined_and_a_decline_outlasts_a_top_up() {
        let (postgres, db) = account_with_100_cents().await;
        let call =
            |prefix, key| with_prefix(prefix).scope(debit(db.clone(), 7, client_key(key), 60));
        assert!(call("", 1).await.unwrap().is_ok());
        assert!(call("", 2).await.unwrap().is_err());
        let without_result = call("shop:", 1).await.unwrap_err();
        assert!(without_result.to_string().contains("unique constraint"));

        postgres.query("UPDATE accounts SET cents = 500");
        assert!(call("", 2).await.unwrap().is_err());
        assert_eq!(postgres.query(BALANCE), "500");
    }
}

mod late_writes {
    use super::*;
    include!("ship.rs");

    #[tokio::test]
    async fn a_rejected_claim_or_write_is_an_error() {
        let (postgres, db) = start().await;
        for statement in [
            "CREATE TABLE orders AS SELECT id::bigint, 'paid' AS state, 0::bigint AS fence FROM generate_series(1, 3) AS id",
            "UPDATE orders SET fence = 9e18 WHERE id = 2",
            "CREATE FUNCTION later_holder() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.fence = 9e18; RETURN NEW; END'",
            "CREATE TRIGGER after_claim BEFORE UPDATE ON orders FOR EACH ROW WHEN (NEW.id = 3) EXECUTE FUNCTION later_holder()",
        ] {
            postgres.query(statement);
        }
        alone().scope(ship(&db, 1)).await.unwrap();
        for id in [2, 3] {
            let error = alone().scope(ship(&db, id)).await.unwrap_err();
            assert!(error.to_string().contains("a later holder"), "{error}");
        }
        let shipped = "SELECT id FROM orders WHERE state = 'shipped'";
        assert_eq!(postgres.query(shipped), "1");
    }
}
