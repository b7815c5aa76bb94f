//! Each module is a version of the service that can follow the deployed one.

use super::deployed::*;
use super::*;
use serde::{Deserialize, Serialize};

mod renamed_function {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        purchase(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod renamed_parameter {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], purchase: Order = Order::default())
    );
}

mod option_in_request {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        cents: u32,
        coupon: Option<u8>,
    }

    payment!();
}

mod defaulted_result_field {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Receipt {
        balance: i64,
        #[serde(default)]
        points: u8,
    }

    payment!();

    pub(super) async fn with_new_call(db: &SqlitePool) -> Result<(), Error> {
        drop(buy(db, 3, 7, Channel::WebShop, [3, 4], Order::default()).await?);
        calls(db).await
    }
}

mod new_decline {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    enum Declined {
        Frozen,
        #[default]
        LowBalance,
    }

    payment!();
}

mod trailing_option {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default(), coupon: Option<u8> = None)
    );
}

mod without_redis {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}", redis = unused]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod wider_integer {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i64 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod additional_lock {
    use super::*;

    payment!(
        [keys = ["shop", "wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

#[tokio::test]
async fn harmless_edits_pass() {
    let recording = Recording::of(deployed::calls).await;
    assert_eq!(recording.run(renamed_function::calls).await, None);
    assert_eq!(recording.run(renamed_parameter::calls).await, None);
    assert_eq!(recording.run(option_in_request::calls).await, None);
    assert_eq!(recording.run(new_decline::calls).await, None);
    assert_eq!(recording.run(trailing_option::calls).await, None);
    assert_eq!(recording.run(without_redis::calls).await, None);
    assert_eq!(recording.run(wider_integer::calls).await, None);
}

#[tokio::test]
async fn a_defaulted_result_field_passes_once_a_new_call_has_recorded_it() {
    let recording = Recording::of(deployed::calls).await;
    let parts = [
        "`replay-buy:7:WebShop:1` replays a value with the field `result.Ok.points`",
        "a new id",
    ];
    recording
        .assert_fails(defaulted_result_field::calls, &parts)
        .await;

    recording
        .assert_adds(defaulted_result_field::with_new_call)
        .await;
}

#[tokio::test]
async fn a_new_lock_or_call_is_added_and_then_required() {
    let recording = Recording::of(deployed::calls).await;
    recording.assert_adds(additional_lock::calls).await;
    recording
        .assert_fails(deployed::calls, &["no longer locks `shop`"])
        .await;

    let with_debit = async |db: &SqlitePool| {
        additional_lock::calls(db).await?;
        one_debit(db).await
    };
    recording.assert_adds(with_debit).await;
    recording
        .assert_fails(additional_lock::calls, &["or used `replay-debit:1`. After"])
        .await;
}
