//! `create_table` logs a new table, because an operator must learn that the old one was dropped.

use super::support::*;
use futures_util::future::try_join_all;
use lock_tests::{DEADLINE, eventually, logs};

#[tokio::test]
async fn only_the_call_that_creates_the_table_logs_it() {
    logs::capture();
    let lines = || {
        let line = "INFO message=created the table lock_claims_v1";
        logs::captured().matches(line).count()
    };
    let (postgres, db) = start().await;
    create_table(&db).await.unwrap();
    assert_eq!(lines(), 1);

    postgres.query("DROP TABLE lock_claims_v1");
    let mut creator = db.begin().await.unwrap();
    let lock = sqlx::query("SELECT pg_advisory_xact_lock(7815265382174950001)");
    lock.execute(&mut *creator).await.unwrap();
    let replicas = try_join_all((0..8).map(|_| create_table(&db)));
    let (created, ()) = tokio::join!(replicas, async {
        let have_met = || postgres.query(WAITING).parse::<u8>().unwrap() > 1;
        eventually(DEADLINE, "several have found no table", have_met).await;
        creator.rollback().await.unwrap();
    });
    created.unwrap();
    assert_eq!(lines(), 2);

    create_table(&sqlite().await).await.unwrap();
    assert_eq!(lines(), 3);
}

#[tokio::test]
async fn the_table_is_created_without_access_to_the_catalog() {
    let postgres = Postgres::start();
    postgres.query(
        "CREATE ROLE restricted; GRANT CREATE ON SCHEMA public TO restricted;
         REVOKE SELECT ON pg_tables, pg_class FROM PUBLIC",
    );
    let db = connect(&postgres.url(), 1).await;
    sqlx::query("SET ROLE restricted")
        .execute(&db)
        .await
        .unwrap();

    create_table(&db).await.unwrap();
    let owner = "SELECT tableowner FROM pg_tables WHERE tablename = 'lock_claims_v1'";
    assert_eq!(postgres.query(owner), "restricted");
}
