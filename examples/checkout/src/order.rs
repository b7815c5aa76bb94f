//! An order, and what the client is told about its payment.

use anyhow::{Result, bail};
use lock_runtime::LockError;
use sqlx::{PgExecutor, Row, query};

pub struct Order {
    pub id: i64,
    pub customer: i64,
    pub product: i64,
    pub cents: i64,
    pub state: State,
    /// The id of the payment intent at Stripe.
    pub intent: Option<String>,
    pub expired: bool,
}

impl Order {
    pub async fn load(db: impl PgExecutor<'_>, id: i64) -> Result<Self> {
        let sql = "SELECT customer, product, cents, state, intent, expires < now() AS expired
                   FROM orders WHERE id = $1";
        let row = query(sql).bind(id).fetch_one(db).await?;
        Ok(Self {
            id,
            customer: row.try_get("customer")?,
            product: row.try_get("product")?,
            cents: row.try_get("cents")?,
            state: State::parse(row.try_get("state")?)?,
            intent: row.try_get("intent")?,
            expired: row.try_get("expired")?,
        })
    }

    /// Returns the outcome according to the database alone. An open order with an intent is `Pending`, because it may
    /// already have been charged.
    pub fn stored(&self) -> Outcome {
        match (self.state, &self.intent) {
            (State::Open, Some(_)) => Outcome::Pending,
            (state, _) => state.into(),
        }
    }

    pub fn or_stored(&self, fresh: Result<Outcome>) -> Outcome {
        fresh.unwrap_or_else(|error| {
            // The library logs its own errors, with a rate limit.
            if !error.is::<LockError>() {
                tracing::warn!(order = self.id, "order was not refreshed: {error:#}");
            }
            self.stored()
        })
    }

    pub fn is_payable(&self) -> bool {
        self.state == State::Open && !self.expired
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum State {
    Open,
    Paid,
    Canceled,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Paid => "paid",
            Self::Canceled => "canceled",
        }
    }

    fn parse(text: &str) -> Result<Self> {
        Ok(match text {
            "open" => Self::Open,
            "paid" => Self::Paid,
            "canceled" => Self::Canceled,
            other => bail!("unknown order state: {other}"),
        })
    }
}

/// The payment status that is reported to the client. Only `Paid` and `Canceled` are final.
#[derive(serde::Serialize)]
#[cfg_attr(test, derive(Debug))] // only in tests, so that no log gets the client secret
#[serde(tag = "status", rename_all = "lowercase")]
pub enum Outcome {
    Paid,
    Canceled,
    Unpaid,
    /// Stripe is still processing the payment, or its current status is not known.
    Pending,
    /// The card was declined or cannot be used, and the customer can try another one.
    Declined {
        message: String,
    },
    /// A 3-D Secure challenge is pending. Only the order's owner may see the client secret.
    Authenticate {
        client_secret: Option<String>,
        payment_method: Option<String>,
    },
}

impl Outcome {
    /// Whether the intent may be confirmed with this payment method. A second click with the same
    /// one gets the pending challenge, because confirming again would replace that challenge.
    pub fn accepts(&self, offered: &str) -> bool {
        match self {
            Self::Unpaid | Self::Declined { .. } => true,
            Self::Authenticate { payment_method, .. } => payment_method.as_deref() != Some(offered),
            Self::Paid | Self::Canceled | Self::Pending => false,
        }
    }
}

impl From<State> for Outcome {
    fn from(state: State) -> Self {
        match state {
            State::Open => Self::Unpaid,
            State::Paid => Self::Paid,
            State::Canceled => Self::Canceled,
        }
    }
}
