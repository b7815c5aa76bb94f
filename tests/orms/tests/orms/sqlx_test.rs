//! The tests of `docs/guide/testing.md`, with the guide's `debit` and handler. `main.rs` runs them with a server.

#![expect(
    dead_code,
    reason = "the test needs neither the router nor its own pool"
)]

include!("../../../extended/docs/transactions/bank.rs");
include!("../../../extended/docs/transactions/purchase.rs");

mod jobs {
    include!("../../../core/docs/jobs/cron.rs");

    async fn send_all_open_invoices() {
        tokio::task::yield_now().await;
    }

    pub(super) async fn call() -> Result<(), LockError> {
        send_invoices().await
    }
}
use jobs::call as send_invoices;

use lock_runtime::LockManager;

#[sqlx::test]
async fn a_retry_is_not_debited_again(db: PgPool) -> anyhow::Result<()> {
    lock_runtime::transaction::create_table(&db).await?;
    query("INSERT INTO accounts VALUES (7, 100)")
        .execute(&db)
        .await?;

    // Each request has its own manager, which simulates another replica.
    let bank = Bank { pool: db };
    let status = async |id: &str| {
        let (customer, order) = (Extension(Customer(7)), Json(Order { cents: 50 }));
        let request = purchase(State(bank.clone()), customer, id.parse()?, order);
        let response = LockManager::in_memory().scope(request).await;
        anyhow::Ok(response.into_response().status())
    };

    assert_eq!(status("a").await?, 200);
    assert_eq!(status("a").await?, 200, "a retry gets the first result");
    assert_eq!(status("b").await?, 200, "the retry has cost nothing");
    assert_eq!(status("c").await?, 402, "the account is empty");
    Ok(())
}

use lock_runtime::transaction::assert_replays;

#[sqlx::test]
async fn deployed_payments_still_replay(db: PgPool) -> anyhow::Result<()> {
    query("INSERT INTO accounts VALUES (7, 100)")
        .execute(&db)
        .await?;

    let bank = Bank { pool: db.clone() };
    let calls = async {
        for (id, cents, status, balance) in [("a1", 30, 200, "70"), ("a2", 900, 402, "")] {
            let (customer, order) = (Extension(Customer(7)), Json(Order { cents }));
            let response = purchase(State(bank.clone()), customer, id.parse()?, order).await?;

            assert_eq!(response.status(), status);
            let body = axum::body::to_bytes(response.into_body(), 1024).await?;
            assert_eq!(body, balance);
        }
        send_invoices().await?;
        anyhow::Ok(())
    };
    assert_replays(&db, "tests/payments.replay.json", calls).await;
    Ok(())
}
