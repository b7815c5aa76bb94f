//! The card provider's client. Adapt its two requests to your provider. `card_provider.rs` is a fake that serves them.
//!
//! Keep these rules, or a card can be charged twice, or charged without a booking:
//!
//! - Set a timeout, because `max_hold` does not cancel a body after its point of no return.
//! - Turn off redirects and retries. A connection error (`is_connect()`) counts as proof that nothing was sent, but
//!   after a redirect or a retry, an earlier request may have charged the card.
//! - Return `Ok` only for a final result with the right amount. Read your provider's own status field, such as Adyen's
//!   `resultCode`.
//! - A rejected request (400 or 422) closes the payment only if no other request was sent. The service then logs `the
//!   provider rejected the request` with the first 500 bytes of the response. Alert on its rate, because a wrong
//!   setting can decline every payment.
//! - A decline (402, or the status `failed`) always closes the payment, so treat a response as a decline only if it is
//!   the provider's stored result for that idempotency key.
//! - Follow the comments on `may_repeat_for`, which is 5 hours here, and on `find_charge`.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use reqwest::{Client, Response, StatusCode, redirect, retry};

use crate::payment::{OtherOrder, Outcome, Payment};

/// The most bytes of an error response that are logged.
const MAX_REASON: usize = 500;

#[derive(Clone)]
pub(crate) struct Provider {
    client: Client,
    charges: String,
}

impl Provider {
    pub(crate) fn new(address: &str) -> Result<Self> {
        let client = Client::builder()
            // The timeout is essential, because `max_hold` does not cancel a body after its point of no return.
            .timeout(Duration::from_secs(20))
            .connect_timeout(Duration::from_secs(3))
            // Disable redirects and retries, so that `is_connect()` proves that nothing was sent. With them, the error
            // would only describe the last request.
            .redirect(redirect::Policy::none())
            .retry(retry::never())
            .user_agent(format!("shop/{}", std::process::id()))
            .build()?;
        let charges = format!("http://{address}/charges");
        Ok(Self { client, charges })
    }

    /// How long a charge can safely be resent. Keep this below the lifetime of the provider's idempotency keys, by more
    /// than a call can take. Use zero if the provider has no such keys.
    ///
    /// To demonstrate both cases, the example sends a key only for customers whose number ends in 2.
    #[expect(clippy::unused_self, reason = "it is a fact about your provider")]
    pub(crate) fn may_repeat_for(&self, payment: &Payment) -> Duration {
        Duration::from_secs(if payment.customer % 10 == 2 {
            5 * 3600
        } else {
            0
        })
    }

    /// Charges the card. The payment id serves as the charge's reference and, where supported, as its idempotency key.
    pub(crate) async fn send_charge(&self, payment: &Payment) -> Result<Outcome> {
        let mut request = self.client.post(&self.charges).json(payment);
        if !self.may_repeat_for(payment).is_zero() {
            request = request.header("idempotency-key", &payment.id);
        }
        outcome(request.send().await?, payment).await
    }

    /// Looks up a charge by its payment id. Returns `None` if the provider has no such charge.
    ///
    /// Return `Declined` only if the failure is final, and no other attempt has succeeded or is pending.
    pub(crate) async fn find_charge(&self, payment: &Payment) -> Result<Option<Outcome>> {
        let request = self.client.get(format!("{}/{}", self.charges, payment.id));
        match request.send().await? {
            response if response.status() == StatusCode::NOT_FOUND => Ok(None),
            response => outcome(response, payment).await.map(Some),
        }
    }
}

pub(crate) fn nothing_was_sent(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(reqwest::Error::is_connect)
}

/// Whether the provider rejected the request as invalid, for example because of a bad card token.
pub(crate) fn is_rejection(error: &anyhow::Error) -> bool {
    let status = error.downcast_ref().and_then(reqwest::Error::status);
    status.is_some_and(|status| matches!(status.as_u16(), 400 | 422))
}

/// Parses the provider's response. Only a final result is `Ok`. Anything else is an `Err`, such as a 409 for "a request
/// with this key is still running".
async fn outcome(response: Response, payment: &Payment) -> Result<Outcome> {
    #[derive(serde::Deserialize)]
    struct Charged {
        charge: Option<u64>,
        cents: Option<i64>,
        status: Option<String>,
    }

    if response.status() == StatusCode::PAYMENT_REQUIRED {
        return Ok(Outcome::Declined);
    }
    if let Err(error) = response.error_for_status_ref() {
        return Err(error).context(reason(response).await);
    }

    let charged: Charged = response.json().await?;
    match charged.status.as_deref() {
        Some("succeeded") => {}
        Some("failed") => return Ok(Outcome::Declined),
        // Many providers also respond with 200 while a charge is pending, or needs 3-D Secure.
        Some(status) => bail!("the charge has the status {status}"),
        None => bail!("the provider's response lacks a status"),
    }

    let (Some(charge), Some(cents)) = (charged.charge, charged.cents) else {
        bail!("the provider's response lacks the charge or its amount");
    };
    // The provider can hold a charge for another amount under this key.
    ensure!(cents == payment.cents, OtherOrder);
    Ok(Outcome::Charge(charge))
}

/// Returns the start of an error response, escaped for the log.
async fn reason(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < MAX_REASON
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend(chunk);
    }
    body.truncate(MAX_REASON);
    format!("{:?}", String::from_utf8_lossy(&body))
}
