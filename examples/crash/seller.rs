//! One replica of the shop. It reads orders from standard input, and prints one line in response to each.

use std::io::{Write, stdin, stdout};
use std::time::Duration;

use anyhow::Result;
use lock_runtime::distributed_lock;
use serde::{Deserialize, Serialize};
use sqlx::{SqliteConnection, SqlitePool};

use crate::books::PRICE;

/// An order for one ticket. Each client places one order, so `id` also identifies the client.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    pub(crate) pause: Pause,
}

/// Where the seller stops working on an order, so that the crash always happens at the same point.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Pause {
    Never,
    Halfway,
    BeforeAnswer,
}

/// Charges the client and returns the ticket number. The result is committed together with the payment, so a retry gets
/// the same ticket.
#[distributed_lock(
    once_per = "order:{id}",
    ignore = [pause],
    wait = "30s",
    database = db,
    transaction = tx,
)]
async fn pay(db: &SqlitePool, id: i64, pause: Pause) -> Result<i64> {
    charge_and_issue(tx, Order { id, pause }).await
}

async fn pay_without_attribute(db: SqlitePool, order: Order) -> Result<i64> {
    let mut tx = db.begin_with("BEGIN IMMEDIATE").await?;
    let ticket = charge_and_issue(&mut tx, order).await?;
    tx.commit().await?;
    Ok(ticket)
}

async fn charge_and_issue(tx: &mut SqliteConnection, order: Order) -> Result<i64> {
    sqlx::query("INSERT INTO charges (client, euros) VALUES ($1, $2)")
        .bind(order.id)
        .bind(PRICE)
        .execute(&mut *tx)
        .await?;
    if order.pause == Pause::Halfway {
        writeln!(stdout(), "charged in the books, but there is no ticket yet")?;
        tokio::time::sleep(Duration::from_secs(30)).await;
    }
    Ok(
        sqlx::query_scalar("INSERT INTO tickets (client) VALUES ($1) RETURNING id")
            .bind(order.id)
            .fetch_one(tx)
            .await?,
    )
}

/// Processes orders until standard input is closed.
pub(crate) async fn serve(db: SqlitePool, has_attribute: bool) -> Result<()> {
    for line in stdin().lines() {
        let order: Order = serde_json::from_str(&line?)?;
        let ticket = if has_attribute {
            pay(&db, order.id, order.pause).await?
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
