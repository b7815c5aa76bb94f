//! A process opens a pool for one tenant after the other, and never calls `create_table`.

use super::outlines::top_up;
use super::{Driver, start};
use crate::{DEADLINE, Fleet, eventually};
use std::sync::Arc;

const TENANTS: u32 = 20;

const OTHER_CONNECTIONS: &str = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

/// Empties the table, and returns whether it had the row of `top_up`.
const TAKE_ROWS: &str = "WITH gone AS (DELETE FROM lock_claims_v1 RETURNING key) \
    SELECT bool_or(position('top_up = ' IN key) > 0) FROM gone";

/// The allocator often gives a pool the address of the previous one. Only for drivers that can detect a pool's end.
pub async fn each_new_pool_is_compared_and_no_connection_stays_open<D: Driver>() {
    let (fleet, (postgres, first)) = (Fleet::start(1), start::<D>(1).await);
    drop(first);
    let locks = fleet.patient_manager().await;
    postgres.query("CREATE TABLE account (cents bigint)");

    for tenant in 0..TENANTS {
        let pool = Arc::new(D::pool(&postgres.url(), 1).await);
        let paid = locks.scope(top_up::<D>(&pool, tenant)).await;
        paid.expect("it pays");
        assert_eq!(postgres.query(TAKE_ROWS), "t", "tenant {tenant}");

        drop(pool);
        eventually(DEADLINE, "the pool's connection closes", || {
            postgres.query(OTHER_CONNECTIONS) == "0"
        })
        .await;
    }
}
