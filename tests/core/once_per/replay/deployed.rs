//! The deployed version of a service. Each edited version uses these types and this job, unless it has its own.

use super::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize)]
pub(super) enum Channel {
    WebShop,
}

#[derive(Default, Serialize)]
pub(super) struct Order {
    pub(super) cents: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Receipt {
    balance: i64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) enum Declined {
    #[default]
    LowBalance,
}

#[distributed_lock(key = "replay-job:fees", cron = "0 3 * * *", max_hold = "1m", database = db, transaction = _tx, name = "replay::fees")]
pub(super) async fn fees(db: &SqlitePool) -> Result<(), Error> {
    Ok(())
}

/// Defines a payment, which declines the id 2, and the calls of the test. Without arguments, it is the deployed one.
macro_rules! payment {
    () => {
        payment!(
            [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
            buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
        );
    };
    ([$($arguments:tt)*] $function:ident($id:ident, $($parameter:ident: $type:ty = $value:expr),*)) => {
        #[distributed_lock($($arguments)*, ttl = "30s", database = db, transaction = _tx, name = "replay::buy")]
        async fn $function(db: &SqlitePool, $id: u8, $($parameter: $type),*) -> Result<Result<Receipt, Declined>, Error> {
            Ok(if $id == 2 { Err(Declined::default()) } else { Ok(Receipt::default()) })
        }

        /// Swallows the errors of the payment.
        pub(super) async fn calls(db: &SqlitePool) -> Result<(), Error> {
            for id in [1, 2] {
                drop($function(db, id, $($value),*).await);
            }
            fees(db).await
        }
    };
}

pub(super) use payment;

payment!();
