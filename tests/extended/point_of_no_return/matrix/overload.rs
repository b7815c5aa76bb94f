//! Five times more payments than the pool can serve. `scripts/bench --recipes` shows the throughput.

use crate::point_of_no_return::service::Backend;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

mod long {
    use super::*;

    const TIME: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn an_overloaded_service_books_each_charge() {
        let backend = Backend::start(1).await;
        // Each write takes time, so the pool is the limit, and not the processor.
        backend
            .postgres
            .query(lock_runtime::transaction::CREATE_TABLE);
        backend.postgres.query("CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.02); RETURN NULL; END'");
        backend.postgres.query("CREATE TRIGGER slow AFTER INSERT ON lock_claims_v1 FOR EACH STATEMENT EXECUTE FUNCTION slow()");
        let mut service = backend.service("axum");
        service.variables.push(("POOL_SIZE", "4".to_owned()));
        let _process = service.start().await;
        let is_paid =
            async |number: u32| service.status(&format!("{number}3:a"), 500).await == Some(200);

        let end = Instant::now() + TIME;
        let clients = (1..=12).map(async |client| {
            let mut paid = 0;
            while Instant::now() < end {
                assert!(is_paid(client * 100_000 + paid).await);
                paid += 1;
            }
            paid
        });
        let capacity: u32 = join_all(clients).await.into_iter().sum();

        let began = Instant::now();
        let clients = (1..=5 * capacity).map(async |number| {
            sleep_until(began + TIME * number / (5 * capacity)).await;
            is_paid(number).await && began.elapsed() <= TIME
        });
        let paid = join_all(clients).await.into_iter().filter(|it| *it).count();
        println!("measured: {paid} payments in the overload, and {capacity} without it");
        assert!(paid > 0);
        assert_eq!(
            backend
                .postgres
                .query("SELECT count(*) FROM payments WHERE outcome IS NULL"),
            "0"
        );
    }
}
