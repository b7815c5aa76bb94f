//! The first calls of many processes record a function's outline at once, without a false alarm.

use super::*;
use futures_util::future::try_join_all;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::unprepared;

#[distributed_lock(once_per = "first:{id}", ttl = "30s", wait = "1m", database = unprepared(db), transaction = _tx)]
async fn pay(db: &PgPool, id: u32) -> Result<u32, Error> {
    Ok(id)
}

#[tokio::test]
async fn they_succeed_with_serializable_as_the_default_and_behind_pgbouncer() {
    let fleet = lock_tests::Fleet::start(1);
    for is_pooled in [false, true] {
        let locks = fleet.patient_manager().await;
        let (postgres, _db) = start().await;
        postgres.query("ALTER USER CURRENT_USER SET default_transaction_isolation = serializable");
        let pooler = is_pooled.then(|| postgres.pooler(5));
        let url = pooler
            .as_ref()
            .map_or(postgres.url(), |pooler| pooler.url.clone());

        // An acceptance counts for one pool, so each of these makes the comparison.
        let pools = futures_util::future::join_all((0..20).map(|_| connect(&url, 1))).await;
        let calls = pools.iter().zip(0..).map(|(db, id)| {
            locks.scope(async move {
                // Half of them compare at startup instead.
                if id % 2 == 0 {
                    create_table(&unprepared(db)).await.unwrap();
                }
                pay(db, id).await
            })
        });
        try_join_all(calls).await.unwrap();

        let outlines = "SELECT count(*) FROM lock_claims_v1 WHERE position('= first:*' IN key) > 0";
        assert_eq!(postgres.query(outlines), "1");
    }
}
