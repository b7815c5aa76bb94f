use axum::middleware::{Next, from_fn};
use axum::{Router, extract::Request};
use lock_runtime::{LockManager, transaction::create_table};
use sqlx::PgPool;

async fn build_app(db: PgPool, locks: LockManager) -> anyhow::Result<Router> {
    locks.scope(create_table(&db)).await?;

    let app = routes(db).layer(from_fn(move |request: Request, next: Next| {
        locks.scope(next.run(request))
    }));
    Ok(app)
}
