//! The tonic service of `docs/recipes/card-payments.md`.

mod pay;
mod payment;
mod proto;
mod provider;
mod serve;
mod shop;
mod stop;
mod wallet;

use lock_runtime::{IdempotencyKey, LockManager, install, stop_signal};
use payment::{Outcome, Payment, status};
use proto::payments_server::{Payments, PaymentsServer};
use proto::{PayReply, PayRequest};
use serve::{accept, start};
use shop::{Shop, authenticate, setting};
use stop::serve_then_shut_down;
use tonic::{Request, Response, Status, transport::Server};

#[tonic::async_trait]
impl Payments for Shop {
    async fn pay(&self, request: Request<PayRequest>) -> Result<Response<PayReply>, Status> {
        let credentials = request.metadata().get("authorization");
        // `authenticate` is only a stand-in. Replace it with your own check.
        let customer = credentials.and_then(|value| authenticate(value.to_str().ok()?));
        let customer = customer.ok_or_else(|| Status::unauthenticated("unknown customer"))?;
        let order = request.into_inner();
        let payment = match order.idempotency_key.parse::<IdempotencyKey>() {
            Ok(key) => Payment::new(customer, &key, order.cents),
            Err(error) => return Err(Status::invalid_argument(error.to_string())),
        };
        match accept(self.clone(), payment).await {
            Ok(Outcome::Charge(charge)) => Ok(Response::new(PayReply { charge })),
            Ok(Outcome::Declined) => Err(Status::failed_precondition("declined")),
            Ok(Outcome::GivenUp) => Err(Status::aborted("given up, use a new key")),
            Err(error) => Err(match status(&error) {
                422 => Status::already_exists("this key was used for another order"),
                429 => Status::resource_exhausted("this payment is running, try again"),
                503 => Status::unavailable("try again later"),
                _ => Status::internal("internal error"),
            }),
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let locks = LockManager::from_env()?;
    install(locks.clone())?;
    let shop = start(&locks).await?;
    let service = PaymentsServer::new(shop.clone());
    let address = setting("LISTEN")?.parse()?;
    let server = Server::builder().serve_with_shutdown(address, service, stop_signal()?);
    serve_then_shut_down(server, &shop, &locks).await
}
