//! One replica of the shop. It reads orders from its standard input, and answers each with a line.

use std::io::{Write, stdin, stdout};
use std::time::Duration;

use anyhow::Result;
use lock_runtime::{LockManager, distributed_lock, install};
use serde::{Deserialize, Serialize};
use sqlx::{SqliteConnection, SqlitePool};

use crate::books::PRICE;

/// Each client has one order, so the number of the order is also that of its account.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    pub(crate) pause: Pause,
}

/// Where the work for an order stops, so that the crash always comes at the same point.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Pause {
    Never,
    Halfway,
    BeforeAnswer,
}

/// Returns the number of the ticket. It is committed together with the payment, so a retry gets the same one.
#[distributed_lock(key = "order:{order.id}", ttl = "30s", wait = "30s", remember = "24h",
    database = db, transaction = tx, redis = optional)]
async fn pay(db: SqlitePool, order: Order) -> Result<i64> {
    charge_and_issue(tx, order).await
}

async fn pay_without_attribute(db: SqlitePool, order: Order) -> Result<i64> {
    let mut tx = db.begin_with("BEGIN IMMEDIATE").await?;
    let ticket = charge_and_issue(&mut tx, order).await?;
    tx.commit().await?;
    Ok(ticket)
}

async fn charge_and_issue(tx: &mut SqliteConnection, order: Order) -> Result<i64> {
    let charge = sqlx::query("INSERT INTO charges (client, euros) VALUES ($1, $2)");
    charge.bind(order.id).bind(PRICE).execute(&mut *tx).await?;
    if order.pause == Pause::Halfway {
        writeln!(stdout(), "charged in the books, but there is no ticket yet")?;
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    let issue = sqlx::query_scalar("INSERT INTO tickets (client) VALUES ($1) RETURNING id");
    Ok(issue.bind(order.id).fetch_one(tx).await?)
}

/// Ends when the standard input is closed.
pub(crate) async fn serve(db: SqlitePool, has_attribute: bool) -> Result<()> {
    // The processes share no Redis. With `redis = optional`, the database is their lock.
    install(LockManager::in_memory())?;
    for line in stdin().lines() {
        let order: Order = serde_json::from_str(&line?)?;
        let ticket = if has_attribute {
            pay(db.clone(), order).await?
        } else {
            pay_without_attribute(db.clone(), order).await?
        };
        if order.pause == Pause::BeforeAnswer {
            writeln!(
                stdout(),
                "committed ticket {ticket}, but has not answered yet"
            )?;
        } else {
            writeln!(stdout(), "the client gets ticket {ticket}")?;
        }
    }
    Ok(())
}
