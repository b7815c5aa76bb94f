//! `examples/checkout`, as three processes that share PostgreSQL, Redis and the fake Stripe.

#[path = "../../../examples/checkout/src/fake_stripe.rs"]
mod fake_stripe;
#[path = "../../../examples/checkout/src/signature.rs"]
mod signature;

mod browser;
mod faults;
mod flows;
mod gate;
mod inputs;
mod operations;
mod rate_limit;
mod shop;

const VISA: &str = "pm_card_visa";
const DECLINED: &str = "pm_card_visa_chargeDeclined";
const CHALLENGED: &str = "pm_card_threeDSecure2Required";
