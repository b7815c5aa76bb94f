//! The README's payment.

use super::{Project, block, readme, readme_lines, replaced};
use lock_tests::Postgres;
use lock_tests::processes::Peer;

/// Makes two purchases of the same amount, and prints each one's result or HTTP status. It retries an outage like a
/// client, because a busy machine can exceed the pool's timeout.
const TWO_PURCHASES: &str = r#"
    async fn buy(key: u128) -> anyhow::Result<bool> {
        let db = open_database(&std::env::var("DATABASE_URL")?).await?;
        debit(db, 7, key.to_string().parse()?, 500).await.map(|it| it.is_ok())
    }

    #[tokio::main]
    async fn main() {
        for key in [1, 2] {
            for _ in 0..10 {
                match buy(key).await.map_err(|error| error.downcast_ref().map_or(500, lock_runtime::LockError::http_status)) {
                    Err(500..) => continue,
                    outcome => println!("{outcome:?}"),
                }
                break;
            }
        }
    }"#;

/// Runs the README's payment, or a variant of it, twice. `second` is the outcome of the second purchase.
async fn assert_purchases(project: &Project, source: &str, second: &str, cents: &str) {
    let setup = block("docs/guide/transactions.md", "Set up the database", "rust");
    let tables = block("docs/guide/payments.md", "Work in your database", "sql");
    project.build(&[source, &setup, TWO_PURCHASES].concat());

    let postgres = Postgres::start();
    postgres.query(&(tables + "INSERT INTO accounts VALUES (7, 1000)"));
    for _try in 0..2 {
        let mut command = project.command(Some("memory()"));
        command.env("DATABASE_URL", postgres.url());
        assert_eq!(Peer::start(command).finish().await.1, ["Ok(true)", second]);
    }
    assert_eq!(postgres.query("SELECT cents FROM accounts"), cents);
}

#[tokio::test]
async fn each_payment_is_booked_once_and_a_wrong_key_is_a_conflict() {
    let (project, source) = readme("payment", "A payment");
    assert_purchases(&project, &source, "Ok(true)", "0").await;

    // The compiler rejects this mistake for an `IdempotencyKey`, so only the compared parameters protect other types.
    let without_braces = replaced(&source, "debit:{customer}:{id}", "debit:{customer}:id");
    let without_braces = replaced(&without_braces, "id: IdempotencyKey", "id: String");
    let without_braces = replaced(&without_braces, "IdempotencyKey, ", "");
    assert_purchases(&project, &without_braces, "Err(422)", "500").await;
}

#[tokio::test]
async fn each_payment_is_booked_once_with_sqlx_08() {
    let lines = replaced(&readme_lines("A payment"), "sqlx-09", "sqlx-08");
    let project = Project::new("payment_08", &replaced(&lines, "sqlx@0.9", "sqlx@0.8"));
    let source = block("README.md", "A payment", "rust");
    assert_purchases(&project, &source, "Ok(true)", "0").await;
}
