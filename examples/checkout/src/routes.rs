//! The HTTP API: authentication, validation and status codes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::Bytes;
use axum::extract::{FromRequestParts, Path, State};
use axum::http::{HeaderMap, StatusCode, request::Parts};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use lock_runtime::LockError;
use serde::{Deserialize, Serialize};

use crate::order::{Order, Outcome};
use crate::shop::{self, Placed, Shop};
use crate::{checkout, polling, recovery, signature, stripe};

pub fn api(shop: Shop, webhook_secret: String) -> Router {
    Router::new()
        .route("/orders", post(place))
        .route("/orders/{id}", get(read))
        .route("/orders/{id}/pay", post(pay))
        .with_state(shop.clone())
        .route("/webhook", post(webhook))
        .with_state((shop, webhook_secret))
}

pub fn metrics(shop: Shop) -> Router {
    let gauge =
        async |State(shop): State<Shop>| Ok::<_, Failure>(recovery::metrics(&shop.db).await?);
    Router::new().route("/metrics", get(gauge)).with_state(shop)
}

/// The request body for placing an order. It has no price, because the client must not choose one.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewOrder {
    product: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Payment {
    confirmation_token: Option<String>,
    payment_method: Option<String>,
}

#[derive(Serialize)]
struct OrderView {
    id: i64,
    cents: i64,
    #[serde(flatten)]
    outcome: Outcome,
}

type Reply = Result<(StatusCode, Json<OrderView>), Failure>;

#[expect(clippy::unnecessary_wraps, reason = "handlers end with it")]
fn reply(status: StatusCode, order: &Order, outcome: Outcome) -> Reply {
    let (id, cents) = (order.id, order.cents);
    Ok((status, Json(OrderView { id, cents, outcome })))
}

async fn place(State(shop): State<Shop>, customer: Customer, Json(new): Json<NewOrder>) -> Reply {
    match shop::place(&shop.db, customer.0, new.product).await? {
        Placed::Order(id) => {
            let order = Order::load(&shop.db, id).await?;
            reply(StatusCode::CREATED, &order, Outcome::Unpaid)
        }
        Placed::SoldOut => Err(Failure(StatusCode::CONFLICT, "the product is sold out")),
        Placed::NoSuchProduct => Err(Failure(StatusCode::NOT_FOUND, "no such product")),
    }
}

async fn read(State(shop): State<Shop>, customer: Customer, Path(id): Path<i64>) -> Reply {
    let order = customer.own_order(&shop, id).await?;
    reply(StatusCode::OK, &order, polling::read(shop, &order).await)
}

async fn pay(
    State(shop): State<Shop>,
    customer: Customer,
    Path(id): Path<i64>,
    Json(payment): Json<Payment>,
) -> Reply {
    let order = customer.own_order(&shop, id).await?;
    let advice = "send either a confirmation_token (ctoken_…) or a payment_method (pm_…)";
    let card = match (payment.confirmation_token, payment.payment_method) {
        (Some(card), None) if stripe::is_token(&card) && card.len() <= 255 => card,
        (None, Some(card)) if card.starts_with("pm_") && card.len() <= 255 => card,
        _ => return Err(Failure(StatusCode::UNPROCESSABLE_ENTITY, advice)),
    };
    let outcome = checkout::pay(shop, id, card).await?;
    let status = match outcome {
        Outcome::Paid => StatusCode::OK,
        Outcome::Authenticate { .. } | Outcome::Pending => StatusCode::ACCEPTED,
        Outcome::Declined { .. } => StatusCode::PAYMENT_REQUIRED,
        Outcome::Unpaid => StatusCode::CONFLICT,
        Outcome::Canceled => StatusCode::GONE,
    };
    reply(status, &order, outcome)
}

/// Handles a Stripe event. The order's new state is fetched from Stripe rather than taken from the event, so late or
/// repeated events are harmless. Stripe resends the event if the response has an error status.
async fn webhook(
    State((shop, secret)): State<(Shop, String)>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<(), Failure> {
    let signed = header(&headers, "stripe-signature").unwrap_or_default();
    if !signature::is_valid(&secret, signed, &body, SystemTime::now()) {
        return Err(reject_webhook("invalid Stripe-Signature"));
    }
    let event: serde_json::Value =
        serde_json::from_slice(&body).map_err(|_| reject_webhook("the event is not JSON"))?;
    // Reject Stripe's thin events, except for pings, which only test the connection.
    if event["object"] == "v2.core.event" && event["type"] != "v2.core.event_destination.ping" {
        let advice = "thin events are not supported; create a destination for snapshot events";
        tracing::warn!("webhook rejected: {advice}");
        return Err(Failure(StatusCode::BAD_REQUEST, advice));
    }
    let object = &event["data"]["object"];
    let (intent, metadata) = (object["id"].as_str(), &object["metadata"]);
    let order = sqlx::query_as("SELECT id, state FROM orders WHERE intent = $1").bind(intent);
    let order: Option<(i64, String)> = order.fetch_optional(&shop.db).await?;
    let is_orphaned = match order {
        Some((id, state)) if state == "open" => {
            matches!(checkout::refresh(shop, id).await?, Outcome::Canceled)
        }
        Some((_, state)) => state == "canceled",
        None => metadata["shop"] == shop.id,
    };
    if is_orphaned && event["type"] == "payment_intent.succeeded" {
        tracing::error!(intent, "charge for a canceled or unknown order; refund it");
    }
    Ok(())
}

/// Builds the 400 response for an invalid webhook. Logs at most once a minute, because anyone can send such a request.
fn reject_webhook(reason: &'static str) -> Failure {
    static LAST_LOGGED_MINUTE: AtomicU64 = AtomicU64::new(0);
    let minute = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 60;
    if LAST_LOGGED_MINUTE.swap(minute, Ordering::Relaxed) != minute {
        tracing::warn!("webhook rejected: {reason}; check STRIPE_WEBHOOK_SECRET and the clock");
    }
    Failure(StatusCode::BAD_REQUEST, reason)
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

struct Customer(i64);

impl Customer {
    /// Loads one of this customer's orders. Another customer's order gets the same 404 as one that does not exist.
    async fn own_order(&self, shop: &Shop, id: i64) -> Result<Order, Failure> {
        match Order::load(&shop.db, id).await {
            Ok(order) if order.customer == self.0 => Ok(order),
            Err(error) if !matches!(error.downcast_ref(), Some(sqlx::Error::RowNotFound)) => {
                Err(error.into())
            }
            _ => Err(Failure(StatusCode::NOT_FOUND, "no such order")),
        }
    }
}

impl FromRequestParts<Shop> for Customer {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, shop: &Shop) -> Result<Self, Failure> {
        let token =
            header(&parts.headers, "authorization").and_then(|it| it.strip_prefix("Bearer "));
        let advice = "send a valid token in the header Authorization: Bearer";
        let customer = match token {
            Some(token) => shop::authenticate(&shop.db, token).await?.map(Self),
            None => None,
        };
        customer.ok_or(Failure(StatusCode::UNAUTHORIZED, advice))
    }
}

/// An error response. Its message is a fixed string, because internal errors can reveal keys and server names.
struct Failure(StatusCode, &'static str);

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        let error = error.into();
        tracing::warn!("request failed: {error:#}");
        let status = match (error.downcast_ref::<LockError>(), error.downcast_ref()) {
            (Some(error), _) => StatusCode::from_u16(error.http_status()).ok(),
            (_, Some(sqlx::Error::PoolTimedOut | sqlx::Error::Io(_))) => {
                Some(StatusCode::SERVICE_UNAVAILABLE)
            }
            _ => error
                .is::<reqwest::Error>()
                .then_some(StatusCode::BAD_GATEWAY),
        };
        let advice = "the result is not known yet, so repeat the request or read the order";
        Self(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), advice)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let retry = (self.0 == StatusCode::TOO_MANY_REQUESTS).then_some([("retry-after", "1")]);
        (self.0, retry, self.1).into_response()
    }
}
