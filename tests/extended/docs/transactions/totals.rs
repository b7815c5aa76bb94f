//! The printed rebuild leaves a current total, although changes arrive while it runs.

use crate::transactions::*;
use futures_util::future::try_join_all;

include!("total.rs");

#[tokio::test]
async fn changes_during_a_rebuild_cause_exactly_one_more() {
    let (postgres, db) = start().await;
    postgres.query(
        "CREATE TABLE carts (id bigint, version bigint, total bigint, total_version bigint);
         CREATE TABLE items (cart bigint, cents bigint);
         CREATE TABLE rebuilds (total bigint);
         CREATE FUNCTION log_total() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO rebuilds VALUES (NEW.total); RETURN NEW; END';
         CREATE TRIGGER log_total AFTER UPDATE OF total ON carts FOR EACH ROW EXECUTE FUNCTION log_total();
         INSERT INTO carts VALUES (1, 1, 0, 0);
         INSERT INTO items VALUES (1, 5)",
    );
    let mut changes = db.begin().await.unwrap();
    let nine_items =
        "INSERT INTO items SELECT 1, 5 FROM generate_series(1, 9); UPDATE carts SET version = 10";
    sqlx::raw_sql(nine_items)
        .execute(&mut *changes)
        .await
        .unwrap();

    let locks = alone();
    let calls = try_join_all((0..10).map(|_| locks.scope(rebuild_total(&db, 1))));
    let (rebuilt, ()) = tokio::join!(calls, async {
        until(&postgres, WAITING, "1").await;
        changes.commit().await.unwrap();
    });
    rebuilt.unwrap();
    assert_eq!(
        postgres.query("SELECT total FROM rebuilds ORDER BY total"),
        "5\n50"
    );
    assert_eq!(postgres.query("SELECT total FROM carts"), "50");
}
