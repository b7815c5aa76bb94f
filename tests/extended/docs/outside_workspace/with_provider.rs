//! `examples/card-payments/README.md` starts the services with this stand-in.

use super::EACH;
use crate::point_of_no_return::provider::id;
use crate::point_of_no_return::service::Backend;
use lock_tests::processes::{Peer, example};

#[tokio::test]
async fn the_stand_in_charges_each_card_once() {
    let port = lock_tests::port::ReservedPort::new();
    let address = port.address().to_string();
    let mut command = example("card_provider");
    command.env("PROVIDER", &address);
    let mut provider = Peer::start(command);
    provider.expect(&format!("listening on {address}")).await;
    let backend = Backend::start(1).await;
    let mut service = backend.service("actix");
    service.variables.push(("PROVIDER", address));
    let _process = service.start().await;
    assert!(provider.line().await.starts_with("charge 1: 1 cents"));
    // The database numbers the first payment, and the provider the others.
    for (number, payment) in [1_000_001, 2, 3].into_iter().zip(EACH) {
        let paid = Some((200, format!(r#"{{"charge":{number}}}"#)));
        assert_eq!(service.retry(payment).await, paid);
        assert_eq!(service.retry(payment).await, paid);
    }
    for (number, payment) in [(2, "2:a"), (3, "3:a")] {
        let charge = format!("charge {number}: 500 cents for {}", id(payment));
        provider.expect(&charge).await;
    }
    // Without its result and its booking, the service sends the same key again.
    backend.postgres.query("TRUNCATE payments, lock_claims_v1");
    let repeat = service.retry("2:a").await;
    assert_eq!(repeat, Some((200, r#"{"charge":2}"#.to_owned())));
}
