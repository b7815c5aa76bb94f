//! `redis = optional`, and `database` without `transaction`, inside the other features.

use super::*;
use lock_runtime::distributed_lock;

#[distributed_lock(keys = ["pay:{id}", "account"], ttl = "30s", remember = "1h", request = &id, database = db, transaction = tx, redis = optional, name = "pay")]
async fn pay(db: PgPool, id: u32) -> Result<i64, Error> {
    book(tx, "account", &id.to_string()).await
}

#[distributed_lock(key = "inside-card:{id}", ttl = "30s", remember = "1h", request = (), database = db, lease = lease)]
async fn charge(db: PgPool, id: u32, answer: u32) -> Result<u32, Error> {
    lease.point_of_no_return().await?;
    Ok(answer)
}

/// Each repeat has a new manager, so only the table can know the first result.
async fn pay_twice(db: PgPool, id: u32) -> Result<(), Error> {
    assert_eq!(pay(db.clone(), id).await?, i64::from(id));
    assert_eq!(alone().scope(pay(db.clone(), id)).await?, i64::from(id));
    assert_eq!(charge(db.clone(), id, 1).await?, 1);
    assert_eq!(alone().scope(charge(db, id, 2)).await?, 1);
    Ok(())
}

#[distributed_lock(key = "lock", ttl = "30s")]
async fn in_a_lock(db: PgPool) -> Result<(), Error> {
    Box::pin(pay_twice(db, 0)).await
}

#[distributed_lock(key = "finish", ttl = "30s", on_cancel = finish)]
async fn in_a_body_that_finishes(db: PgPool) -> Result<(), Error> {
    Box::pin(pay_twice(db, 1)).await
}

#[distributed_lock(key = "job", ttl = "30s", every = "1h", max_hold = "30d", name = "job")]
async fn in_a_job(db: PgPool) -> Result<(), Error> {
    Box::pin(pay_twice(db, 2)).await
}

#[tokio::test]
async fn each_payment_happens_once_inside_each_feature() {
    let ((postgres, db), locks) = (start().await, alone());
    locks.scope(in_a_lock(db.clone())).await.unwrap();
    locks
        .scope(in_a_body_that_finishes(db.clone()))
        .await
        .unwrap();
    locks.scope(in_a_job(db.clone())).await.unwrap();
    let leader = locks.lead("leader").ttl(TTL);
    let led = leader.run(|_| Box::pin(pay_twice(db.clone(), 3)));
    locks.scope(led).await.unwrap().unwrap();
    assert_eq!(rows(&postgres), "4");
}
