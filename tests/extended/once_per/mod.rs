//! `once_per` on PostgreSQL, and in real processes.

#[path = "../../core/once_per/each_database/mod.rs"]
mod each_database;
mod example;
mod interruptions;

use crate::transactions::drivers::v09::Sqlx as Db;
use std::sync::Arc;

async fn with_database(case: impl AsyncFnOnce(&Arc<sqlx::PgPool>)) {
    lock_tests::drivers::once_per::on_postgres::<Db>(case).await;
}
