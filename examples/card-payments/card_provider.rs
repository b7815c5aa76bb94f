//! A fake card provider for trying out the services. It accepts every charge and prints it.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::sync::Mutex;

/// The maximum number of charges to remember. Real providers do not keep idempotency keys forever either.
const MAX_CHARGES: usize = 100_000;

/// The payment id, charge number and amount in cents of each charge, oldest first.
type Charges = Arc<Mutex<VecDeque<(String, u64, u64)>>>;

#[derive(serde::Deserialize)]
struct Order {
    id: String,
    cents: u64,
}

fn look_up(charges: &VecDeque<(String, u64, u64)>, id: &str) -> Option<Json<Value>> {
    let (_, number, cents) = charges.iter().find(|(known, ..)| known == id)?;
    Some(Json(
        json!({"charge": number, "cents": cents, "status": "succeeded"}),
    ))
}

async fn charge(
    State(charges): State<Charges>,
    headers: HeaderMap,
    Json(Order { id, cents }): Json<Order>,
) -> Json<Value> {
    let mut charges = charges.lock().await;
    if let Some(first) = look_up(&charges, &id).filter(|_| headers.contains_key("idempotency-key"))
    {
        return first;
    }
    let number = charges.back().map_or(1, |(_, last, _)| last + 1);
    println!("charge {number}: {cents} cents for {id}");
    if charges.len() == MAX_CHARGES {
        charges.pop_front();
    }
    charges.push_back((id, number, cents));
    Json(json!({"charge": number, "cents": cents, "status": "succeeded"}))
}

async fn find(
    State(charges): State<Charges>,
    Path(id): Path<String>,
) -> Result<Json<Value>, StatusCode> {
    look_up(&*charges.lock().await, &id).ok_or(StatusCode::NOT_FOUND)
}

#[tokio::main]
async fn main() -> Result<()> {
    let address = std::env::var("PROVIDER").context("set the variable PROVIDER")?;
    let listener = tokio::net::TcpListener::bind(&address).await?;
    println!("listening on {address}");
    let routes = Router::new()
        .route("/charges", post(charge))
        .route("/charges/{id}", get(find));
    Ok(axum::serve(listener, routes.with_state(Charges::default())).await?)
}
