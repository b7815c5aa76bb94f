//! The idempotency key that `docs/recipes/card-payments.md` derives from an order.

use crate::point_of_no_return::service::Backend;

const PAGE: &str = include_str!("../../../../docs/recipes/card-payments.md");

#[tokio::test]
async fn two_tabs_pay_a_declined_order_with_one_charge() {
    let code = || PAGE.split('`').map(|it| it.trim_start_matches("sql"));
    let template = code().find(|it| it.starts_with("{order}")).unwrap();
    let count_decline = code().find(|it| it.contains("UPDATE orders")).unwrap();
    let key = |declines: i32| {
        let key = template.replace("{order}", "7");
        format!("2:{}", key.replace("{declines}", &declines.to_string()))
    };
    let backend = Backend::start(1).await;
    let (service, postgres) = (backend.service("axum"), &backend.postgres);
    let _process = service.start().await;
    postgres.query("CREATE TABLE orders AS SELECT 7 AS id, 0 AS declines");
    let declines = || {
        postgres
            .query("SELECT declines FROM orders")
            .parse()
            .unwrap()
    };
    let tab = async |declines: i32| {
        let answer = service.retry(&key(declines)).await;
        if matches!(answer, Some((402 | 410, _))) {
            let update = sqlx::query(count_decline).bind(7).bind(declines);
            update.execute(&backend.db).await.unwrap();
        }
        answer
    };

    backend.provider.decline_all(true);
    assert_eq!(tab(declines()).await.unwrap().0, 402);
    backend.provider.decline_all(false);
    let (first, second) = tokio::join!(tab(declines()), tab(declines()));
    assert_eq!(first, second);
    // A slow tab still has the first key. Its decline must not lead to a third one.
    assert_eq!(tab(0).await.unwrap().0, 402);
    assert_eq!(tab(declines()).await, first);
    backend.assert_paid_once(&key(1), first).await;
    assert_eq!(backend.provider.charges(&key(2)), [] as [u64; 0]);
}
