//! The actix service of `docs/recipes/card-payments.md`.

mod pay;
mod payment;
mod provider;
mod serve;
mod shop;
mod stop;
mod wallet;

use actix_web::http::StatusCode;
use actix_web::web::{Data, Json, post};
use actix_web::{App, HttpRequest, HttpResponse, HttpServer};
use lock_runtime::{IdempotencyKey, LockManager, install, stop_signal};
use payment::{Outcome, Payment, status};
use serve::{accept, start};
use shop::{Shop, authenticate, setting};
use stop::serve_then_shut_down;
use tokio::runtime::Handle;

#[derive(serde::Deserialize)]
struct Order {
    cents: u32,
}

async fn handle(
    shop: Data<Shop>,
    main_runtime: Data<Handle>,
    request: HttpRequest,
    Json(order): Json<Order>,
) -> HttpResponse {
    let header = |name| request.headers().get(name)?.to_str().ok();
    // `authenticate` is only a stand-in. Replace it with your own check.
    let Some(customer) = header("authorization").and_then(authenticate) else {
        return HttpResponse::Unauthorized().finish();
    };
    let key = header("idempotency-key").unwrap_or_default();
    let payment = match key.parse::<IdempotencyKey>() {
        Ok(key) => Payment::new(customer, &key, order.cents),
        Err(error) => return HttpResponse::BadRequest().body(error.to_string()),
    };
    // Spawn on the main runtime, because this service stops its workers first. That would cancel a payment whose client
    // has disconnected, and close the database connections that the worker has opened.
    let paid = main_runtime
        .spawn(accept(Shop::clone(&shop), payment))
        .await;
    match paid.unwrap_or_else(|panic| Err(panic.into())) {
        Ok(Outcome::Declined) => HttpResponse::PaymentRequired().finish(),
        Ok(Outcome::GivenUp) => HttpResponse::Gone().finish(),
        Ok(outcome) => HttpResponse::Ok().json(outcome),
        Err(error) => match StatusCode::from_u16(status(&error)) {
            Ok(StatusCode::TOO_MANY_REQUESTS) => HttpResponse::TooManyRequests()
                .insert_header(("retry-after", "1"))
                .finish(),
            other => HttpResponse::new(other.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)),
        },
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let locks = LockManager::from_env()?;
    install(locks.clone())?;
    let shop = start(&locks).await?;
    let shared = Data::new(shop.clone());
    let main_runtime = Data::new(Handle::current());
    let server = HttpServer::new(move || {
        App::new()
            .app_data(shared.clone())
            .app_data(main_runtime.clone())
            .route("/pay", post().to(handle))
    })
    .shutdown_signal(stop_signal()?)
    .bind(setting("LISTEN")?)?;
    serve_then_shut_down(server.run(), &shop, &locks).await
}
