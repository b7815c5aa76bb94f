//! The tests that every PostgreSQL driver must pass. Implement [`Driver`], and call
//! [`driver_tests!`](crate::driver_tests).
//!
//! Each test starts its own server. Each call has its own in-memory manager, so only the claims table provides mutual
//! exclusion.

pub mod errors;
pub mod failover;
pub mod first_calls;
pub mod locked_table;
pub mod once_per;
pub mod outlines;
pub mod replay;
pub mod rule;
pub mod standby;
pub mod tenants;

use crate::Postgres;
use futures_util::future::BoxFuture;
use lock_runtime::transaction::{Database, Session, create_table};
use lock_runtime::{LockError, LockManager, LockRequest};
use std::sync::Arc;
use std::time::Duration;

/// The connection type that a guarded function receives as `tx`.
pub type Connection<D> = <<<D as Driver>::Pool as Database>::Session as Session>::Connection;

/// Adapts a database driver to these tests. Errors are returned as strings.
pub trait Driver: 'static {
    /// The pool type that is passed as the `database` argument.
    type Pool: Database + Send + 'static;

    /// Creates a pool of at most `connections` connections. It must connect lazily, and should wait at most ten seconds
    /// for a connection.
    fn pool(url: &str, connections: u32) -> impl Future<Output = Self::Pool>;

    /// Runs one statement in the transaction.
    fn execute(tx: &mut Connection<Self>, sql: String) -> BoxFuture<'_, Result<(), String>>;

    /// Runs one statement in the driver's own nested transaction, which commits if the statement succeeds and rolls
    /// back otherwise.
    fn nested(tx: &mut Connection<Self>, sql: String) -> BoxFuture<'_, Result<(), String>>;
}

/// Declares all tests for a [`Driver`] in a new module: `driver_tests!(my_driver, MyDriver);`. Requires `tokio` with
/// its macros.
#[macro_export]
macro_rules! driver_tests {
    ($module:ident, $driver:ty) => {
        mod $module {
            use super::*;

            $crate::driver_tests!(@each $driver:
                rule::callers_without_a_lock_commit_once
                rule::callers_with_optional_redis_lose_no_body
                rule::one_call_passes_its_point_of_no_return
                rule::a_call_can_be_cancelled_at_each_await
                rule::a_nested_transaction_is_a_savepoint
                rule::a_commit_waits_for_the_standby
                rule::abandoned_commits_do_not_use_up_the_connections_of_the_server
                once_per::a_payment_survives_retries_and_edits
                once_per::a_decline_is_rolled_back_and_stored
                outlines::an_edited_key_and_a_new_prefix_are_refused
                once_per::a_borrowing_payment_can_be_dropped_at_each_poll
                replay::recorded_calls_replay_in_a_new_database
                standby::a_disconnect_does_not_turn_a_slow_standby_into_an_outage
                standby::disconnects_do_not_use_up_the_connections_of_the_server
                locked_table::the_server_keeps_about_as_many_backends_as_the_pool_allows
                locked_table::the_first_calls_of_a_process_work_on_each_server
                first_calls::queued_calls_share_one_wait_for_a_locked_table
                failover::silent_connections_are_replaced_although_clients_give_up
                errors::each_fault_of_the_setup_names_its_fix
                errors::each_fault_of_a_transaction_has_its_error
                errors::a_transaction_that_ends_early_leaves_a_doubt
                errors::a_rejected_commit_returns_its_error_and_leaves_no_doubt
                errors::a_demoted_primary_is_left_at_each_isolation_level
                errors::a_short_statement_timeout_does_not_end_the_wait_for_a_row
                errors::a_locked_row_costs_no_connection
            );
        }
    };
    (@each $driver:ty: $($group:ident::$test:ident)+) => {$(
        #[tokio::test]
        async fn $test() {
            Box::pin($crate::drivers::$group::$test::<$driver>()).await;
        }
    )+};
}

const TTL: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_hours(1);

/// Inserts the ledger's current row count as a new row. The read takes no row lock, so concurrent transactions can
/// insert the same value.
const INSERT_LEDGER_ROW: &str = "INSERT INTO ledger SELECT count(*) FROM ledger, pg_sleep(0.002)";

/// Counts the ledger's rows and its distinct values. The two are equal if each insert saw all earlier ones.
const LEDGER_COUNTS: &str = "SELECT count(*), count(DISTINCT rows_before) FROM ledger";

async fn start<D: Driver>(connections: u32) -> (Postgres, Arc<D::Pool>) {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger (rows_before bigint)");
    let pool = D::pool(&postgres.url(), connections).await;
    create_table(&pool).await.expect("the table is created");
    (postgres, Arc::new(pool))
}

fn lock(key: &str) -> LockRequest {
    LockManager::in_memory().lock(key).ttl(TTL)
}

/// Runs a guarded transaction that inserts a ledger row and then executes `sql`, whose result the body ignores.
async fn insert_then<D: Driver>(
    lock: LockRequest,
    pool: &D::Pool,
    sql: &'static str,
) -> Result<(), LockError> {
    let booked = lock.transaction(pool).run(move |tx, _| {
        Box::pin(async move {
            D::execute(tx, INSERT_LEDGER_ROW.to_owned()).await?;
            drop(D::execute(tx, sql.to_owned()).await);
            Ok::<_, String>(())
        })
    });
    booked
        .await
        .map(|booked| booked.expect("the row is booked"))
}

#[track_caller]
fn assert_no_warning(postgres: &Postgres) {
    let log = postgres.log();
    assert!(!log.contains("WARNING"), "{log}");
}
