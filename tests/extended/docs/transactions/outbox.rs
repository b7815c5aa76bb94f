use std::time::Duration;

use lock_runtime::LockManager;

fn start_relay(locks: &LockManager, db: sqlx::PgPool) {
    let leader = locks
        .lead("outbox")
        .name("outbox")
        .ttl(Duration::from_secs(15));
    tokio::spawn(leader.restart().run(move |_term| relay(db.clone())));
}

async fn relay(db: sqlx::PgPool) -> anyhow::Result<()> {
    loop {
        let next: Option<(i64, String)> =
            sqlx::query_as("SELECT id, message FROM outbox ORDER BY id LIMIT 1")
                .fetch_optional(&db)
                .await?;
        let Some((id, message)) = next else {
            tokio::time::sleep(Duration::from_secs(1)).await;
            continue;
        };

        publish(id, &message).await?;

        sqlx::query("DELETE FROM outbox WHERE id = $1")
            .bind(id)
            .execute(&db)
            .await?;
    }
}
