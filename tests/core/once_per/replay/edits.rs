//! Each module is a version of a service. It uses the types and the job of this file, unless it has its own.

use super::*;
use axum::http::{Request, StatusCode};
use axum::{Router, body::Body, routing::post};
use serde::{Deserialize, Serialize};
use tower::ServiceExt;

#[derive(Serialize)]
enum Channel {
    WebShop,
}

#[derive(Default, Serialize)]
struct Order {
    cents: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Receipt {
    balance: i64,
}

#[derive(Default, Serialize, Deserialize)]
enum Declined {
    #[default]
    LowBalance,
}

#[distributed_lock(key = "replay-job:fees", cron = "0 3 * * *", max_hold = "1m", database = db, transaction = _tx, name = "replay::fees")]
async fn fees(db: &SqlitePool) -> Result<(), Error> {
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

mod deployed {
    use super::*;

    payment!();
}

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

mod other_word {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-order:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod swapped_placeholders {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{id}:{channel}:{customer}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod replaced_placeholder {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{order.cents}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod renamed_variants {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Channel {
        #[default]
        WebShop,
    }

    payment!();
}

mod renamed_job_key {
    use super::*;

    #[distributed_lock(key = "replay:fees", cron = "0 3 * * *", max_hold = "1m", database = db, transaction = _tx, name = "replay::fees")]
    async fn fees(db: &SqlitePool) -> Result<(), Error> {
        Ok(())
    }

    payment!();
}

mod renamed_lock {
    use super::*;

    payment!(
        [keys = ["account:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod renamed_lock_in_loop {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "place:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod dropped_lock {
    use super::*;

    payment!(
        [keys = [for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, seats: [u8; 2] = [3, 4], order: Order = Order::default())
    );
}

mod bool_in_request {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        cents: u32,
        is_gift: bool,
    }

    payment!();
}

mod reordered_parameters {
    use super::*;

    payment!(
        [keys = ["wallet:{customer}", for seat in &seats { "seat:{seat}" }], once_per = "replay-buy:{customer}:{channel}:{id}"]
        buy(id, customer: i32 = 7, channel: Channel = Channel::WebShop, order: Order = Order::default(), seats: [u8; 2] = [3, 4])
    );
}

mod required_result_field {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Receipt {
        balance: i64,
        points: u8,
    }

    payment!();
}

mod renamed_result_field {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    struct Receipt {
        cents: i64,
    }

    payment!();
}

mod renamed_decline {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    enum Declined {
        #[default]
        InsufficientFunds,
    }

    payment!();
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

#[tokio::test]
async fn an_edited_result_key_or_job_key_fails() {
    let recording = Recording::of(deployed::calls).await;
    let lost = "No call has replayed or used `replay-buy:7:WebShop:1`, `replay-buy:7:WebShop:2`.";
    let parts = |new| [lost, new, "a retry pays twice", "today's date"];
    recording
        .assert_fails(other_word::calls, &parts("new: `replay-order:7:WebShop:1`"))
        .await;
    recording
        .assert_fails(
            swapped_placeholders::calls,
            &parts("new: `replay-buy:1:WebShop:7`"),
        )
        .await;
    recording
        .assert_fails(
            replaced_placeholder::calls,
            &parts("new: `replay-buy:0:WebShop:1`"),
        )
        .await;
    recording
        .assert_fails(
            renamed_variants::calls,
            &parts("new: `replay-buy:7:web_shop:1`"),
        )
        .await;

    let parts = [
        "or used `replay-job:fees`.",
        "new: `replay:fees`",
        "a job runs again",
    ];
    recording.assert_fails(renamed_job_key::calls, &parts).await;
}

#[tokio::test]
async fn a_lost_lock_key_fails() {
    let recording = Recording::of(deployed::calls).await;
    let wallet = [
        "no longer locks `wallet:7`,",
        "would not exclude each other",
    ];
    recording.assert_fails(renamed_lock::calls, &wallet).await;
    recording.assert_fails(dropped_lock::calls, &wallet).await;

    let seats = ["no longer locks `seat:3`, `seat:4`,"];
    recording
        .assert_fails(renamed_lock_in_loop::calls, &seats)
        .await;
}

#[tokio::test]
async fn an_edited_request_or_result_fails_although_the_calls_swallow_the_error() {
    let recording = Recording::of(deployed::calls).await;
    let conflict = [
        "`replay-buy:7:WebShop:1` got `Conflict`",
        "422",
        "`#[serde(default)]` does not help in a request",
        "A renamed field",
    ];
    recording
        .assert_fails(bool_in_request::calls, &conflict)
        .await;
    recording
        .assert_fails(reordered_parameters::calls, &conflict)
        .await;

    let unreadable = ["`replay-buy:7:WebShop:1` got `Unreadable`", "500"];
    recording
        .assert_fails(required_result_field::calls, &unreadable)
        .await;
    recording
        .assert_fails(renamed_result_field::calls, &unreadable)
        .await;

    let decline = ["`replay-buy:7:WebShop:2` got `Unreadable`"];
    recording
        .assert_fails(renamed_decline::calls, &decline)
        .await;
}

#[tokio::test]
async fn a_lock_key_that_only_one_of_two_payments_loses_fails() {
    #[distributed_lock(key = "wallet", once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn refund(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = "purse", once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn renamed(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(once_per = "replay-refund:{id}", database = db, transaction = _tx, name = "replay::refund")]
    async fn dropped(db: &SqlitePool, id: u8) -> Result<(), Error> {
        Ok(())
    }

    let recording = Recording::of(async |db| one_debit(db).await.and(refund(db, 1).await)).await;
    let parts = ["`replay-refund:1` no longer locks `wallet`"];
    recording
        .assert_fails(
            async |db| one_debit(db).await.and(renamed(db, 1).await),
            &parts,
        )
        .await;
    recording
        .assert_fails(
            async |db| one_debit(db).await.and(dropped(db, 1).await),
            &parts,
        )
        .await;
}

#[tokio::test]
async fn an_edit_behind_a_router_is_explained_whether_or_not_the_test_checks_the_status() {
    #[distributed_lock(once_per = "replay-route:{id}", ttl = "30s", database = db, transaction = _tx)]
    async fn pay(db: SqlitePool, id: u8, cents: u8) -> Result<(), LockError> {
        Ok(())
    }
    async fn status(db: &SqlitePool, cents: u8) -> StatusCode {
        let db = db.clone();
        let router = Router::new().route("/", post(move || pay(db, 1, cents)));
        let request = Request::post("/").body(Body::empty()).unwrap();
        router.oneshot(request).await.unwrap().status()
    }

    let checked = async |db: &SqlitePool, cents| {
        assert_eq!(status(db, cents).await, 200);
        Ok::<_, Error>(())
    };
    let unchecked = async |db: &SqlitePool| {
        status(db, 60).await;
        Ok::<_, Error>(())
    };
    let recording = Recording::of(async |db| checked(db, 50).await).await;
    let conflict = "`replay-route:1` got `Conflict`";
    recording.assert_fails(unchecked, &[conflict]).await;
    recording
        .assert_fails(
            async |db| checked(db, 60).await,
            &[conflict, "The calls panicked"],
        )
        .await;
}

#[tokio::test]
async fn the_lock_of_a_second_attribute_counts() {
    #[distributed_lock(
        key = "replay-job:rent",
        every = "1h",
        max_hold = "1m",
        name = "replay::rent"
    )]
    #[distributed_lock(key = "ledger", ttl = "30s", wait = "1m")]
    async fn rent() -> Result<(), LockError> {
        Ok(())
    }
    #[distributed_lock(
        key = "replay-job:rent",
        every = "1h",
        max_hold = "1m",
        name = "replay::rent"
    )]
    async fn without_lock() -> Result<(), LockError> {
        Ok(())
    }

    let recording = Recording::of(async |_| rent().await).await;
    recording
        .assert_fails(
            async |_| without_lock().await,
            &["no longer locks `ledger`"],
        )
        .await;
}

#[tokio::test]
async fn a_failure_of_the_calls_does_not_hide_an_edited_key() {
    let recording = Recording::of(deployed::calls).await;
    let failing = async |db: &SqlitePool| {
        other_word::calls(db).await.unwrap();
        Err("the refund has found no purchase")
    };

    let parts = [
        "no purchase",
        "new: `replay-order:7:WebShop:1`",
        "pays twice",
    ];
    recording.assert_fails(failing, &parts).await;
}
