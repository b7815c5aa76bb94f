//! Sends one payment to the tonic service. Prints the response as an HTTP status and body, so that the same tests work
//! for all services.

mod proto;

use std::error::Error;

use proto::{PayRequest, payments_client::PaymentsClient};
use tonic::{Code, Request};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<_> = std::env::args().collect();
    let [_, address, customer, key, cents] = &arguments[..] else {
        return Err("usage: tonic_client ADDRESS CUSTOMER KEY CENTS".into());
    };
    let mut client = PaymentsClient::connect(format!("http://{address}")).await?;
    let mut request = Request::new(PayRequest {
        idempotency_key: key.clone(),
        cents: cents.parse()?,
    });
    request
        .metadata_mut()
        .insert("authorization", customer.parse()?);
    match client.pay(request).await {
        Ok(reply) => println!("200 {{\"charge\":{}}}", reply.get_ref().charge),
        // A status with a source is a connection failure that tonic reports locally. It uses the same codes as a
        // response, but did not come from the service.
        Err(status) if status.source().is_some() => return Err(status.into()),
        Err(status) => {
            let code = match status.code() {
                Code::InvalidArgument => 400,
                Code::Unauthenticated => 401,
                Code::FailedPrecondition => 402,
                Code::Aborted => 410,
                Code::AlreadyExists => 422,
                Code::ResourceExhausted => 429,
                Code::Internal => 500,
                Code::Unavailable => 503,
                _ => return Err(status.into()),
            };
            println!("{code} {}", status.message());
        }
    }
    Ok(())
}
