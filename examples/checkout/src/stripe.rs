//! The four Stripe requests that the checkout needs: <https://docs.stripe.com/api/payment_intents>.

use std::time::Duration;

use anyhow::{Context, Result};
use reqwest::{Client, Method, RequestBuilder, Url};
use serde::Deserialize;

/// The Stripe API version. It is pinned because parameters and errors differ between versions.
const API_VERSION: &str = "2026-12-16.endive";

#[derive(Clone)]
pub struct Stripe {
    client: Client,
    url: String,
    key: String,
}

#[derive(Clone, Deserialize)]
pub struct Intent {
    pub id: String,
    pub status: Status,
    pub client_secret: Option<String>,
    pub payment_method: Option<String>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    RequiresPaymentMethod,
    RequiresConfirmation,
    RequiresAction,
    Succeeded,
    Canceled,
    /// Any other status, such as `processing`. `requires_capture` does not occur with automatic capture.
    #[serde(other)]
    Other,
}

/// Stripe's error object.
#[derive(Default, Deserialize)]
struct Rejection {
    r#type: String,
    code: Option<String>,
    param: Option<String>,
    message: Option<String>,
    payment_intent: Option<Intent>,
}

pub fn is_token(card: &str) -> bool {
    card.starts_with("ctoken_")
}

fn is_local(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.scheme() == "http" && url.host_str() == Some("127.0.0.1"))
}

impl Stripe {
    pub fn new(url: String, key: String) -> Result<Self> {
        let client = Client::builder().timeout(Duration::from_secs(20));
        // Only a fake on this machine may be reached without TLS.
        let client = if is_local(&url) {
            client.no_proxy().build()?
        } else {
            client.https_only(true).build()?
        };
        Ok(Self { client, url, key })
    }

    /// Creates an unconfirmed intent. Never add `confirm=true`, which would charge the card before the intent is stored.
    pub async fn create(&self, shop: &str, order: i64, cents: i64) -> Result<Intent> {
        let form = [
            ("amount", &*cents.to_string()),
            ("currency", "eur"),
            // Other methods can need a `return_url`, or stay in `processing` for days.
            ("allowed_payment_method_types[]", "card"),
            ("metadata[shop]", shop),
            ("metadata[order]", &order.to_string()),
        ];
        send(self.request(Method::POST, "").form(&form)).await
    }

    /// Confirms the intent, which attempts the charge. Returns the intent if the response had one, and a message for
    /// the customer if the card was declined or is unusable. After an error, the card may or may not have been charged.
    pub async fn confirm(&self, id: &str, card: &str) -> (Option<Intent>, Result<Option<String>>) {
        let param = if is_token(card) {
            "confirmation_token"
        } else {
            "payment_method"
        };
        let request = self.request(Method::POST, &format!("/{id}/confirm"));
        let error = match send(request.form(&[(param, card), ("use_stripe_sdk", "true")])).await {
            Ok(intent) => return (Some(intent), Ok(None)),
            Err(error) => error,
        };
        let status = error.downcast_ref().and_then(reqwest::Error::status);
        let is_definite = status.is_some_and(|it| matches!(it.as_u16(), 400 | 402 | 404));
        let Some(rejection) = error.downcast_ref::<Rejection>().filter(|_| is_definite) else {
            return (None, Err(error));
        };
        let decline = match rejection.message.as_deref() {
            _ if rejection.is_about_the_state() => None,
            // Only card errors have a message that Stripe intends for customers.
            message if rejection.r#type == "card_error" => message.or(Some("Card declined.")),
            _ if rejection.is_about(param) => {
                // A rejected token is not a decline, because an earlier click may already have used it.
                (!is_token(card)).then_some("This payment method cannot be used.")
            }
            _ => return (None, Err(error)),
        };
        let intent = rejection.payment_intent.clone();
        (intent, Ok(decline.map(str::to_owned)))
    }

    /// Tries to cancel the intent. Failures are not returned, because they must not keep a paid order from being fulfilled.
    pub async fn try_cancel(&self, intent: &str) {
        let request = self.request(Method::POST, &format!("/{intent}/cancel"));
        let form = [("cancellation_reason", "abandoned")];
        if let Err(error) = send(request.form(&form)).await
            && !error
                .downcast_ref()
                .is_some_and(Rejection::is_about_the_state)
        {
            tracing::warn!(intent, "could not cancel the intent: {error:#}");
        }
    }

    /// Fetches the intent. A 404 is an error, because it usually means the wrong API key and proves nothing about the
    /// charge.
    pub async fn retrieve(&self, intent: &str) -> Result<Intent> {
        send(self.request(Method::GET, &format!("/{intent}"))).await
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.client
            .request(method, format!("{}/v1/payment_intents{path}", self.url))
            .bearer_auth(&self.key)
            .header("stripe-version", API_VERSION)
    }
}

/// Sends the request and parses the intent. If Stripe responds with an error status, the error carries a [`Rejection`].
async fn send(request: RequestBuilder) -> Result<Intent> {
    #[derive(Default, Deserialize)]
    struct Body {
        error: Rejection,
    }

    let response = request.send().await?;
    if let Err(error) = response.error_for_status_ref() {
        let (status, path) = (response.status(), response.url().path().to_owned());
        let body: Body = response.json().await.unwrap_or_default();
        match status.as_u16() {
            401 | 403 => {
                tracing::error!(
                    "Stripe rejected STRIPE_API_KEY; check the key and its permissions"
                );
            }
            400 | 404 if !body.error.is_about_the_state() => {
                tracing::error!(path, "{}", body.error);
            }
            _ => {}
        }
        return Err(error).context(body.error);
    }
    Ok(response.json().await?)
}

impl Rejection {
    /// Whether the intent's status ruled out the request, for example because it was paid or canceled in the meantime.
    /// Such an error says nothing about the card.
    fn is_about_the_state(&self) -> bool {
        self.code.as_deref() == Some("payment_intent_unexpected_state")
    }

    /// Whether the error is about `param`, the customer's token or payment method, rather than something they cannot
    /// fix, such as your account. An `invalid_request_error` without a code counts, because that is how Stripe rejects
    /// a reused payment method.
    fn is_about(&self, param: &str) -> bool {
        let code = self.code.as_deref();
        self.r#type == "invalid_request_error"
            && (self.param.as_deref() == Some(param)
                || code.is_none_or(|code| code.contains(param) && !code.ends_with("_unactivated")))
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let code = self.code.as_deref().unwrap_or(&self.r#type);
        let message = self.message.as_deref().unwrap_or("no message");
        write!(out, "Stripe rejected the request: {message} [{code}]")
    }
}

/// Omits the intent, which contains a client secret and must never be logged.
impl std::fmt::Debug for Rejection {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{self}")
    }
}

#[test]
fn a_loopback_address_in_the_credentials_is_not_local() {
    assert!(is_local("http://127.0.0.1:8090"));
    assert!(!is_local("http://127.0.0.1:8090@stripe.example"));
}
