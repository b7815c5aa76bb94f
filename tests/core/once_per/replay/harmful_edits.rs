//! Each module is a version of the service that would break retries or repeat work.

use super::deployed::*;
use super::*;
use serde::{Deserialize, Serialize};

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
