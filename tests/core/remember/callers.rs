//! What callers of a function with `remember` get.

use super::{HOUR, SECOND, TTL};
use axum::Json;
use axum::http::StatusCode;
use futures_util::future::join_all;
use lock_runtime::{LockError, LockManager, LockRequest, OnLost, Remember, distributed_lock};
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use tokio::time::{sleep, timeout};

/// Returns the number of the charge.
#[distributed_lock(key = "pay", ttl = "8s", wait = "1m", remember = "1d", request = &cents, name = "pay")]
async fn pay(charges: Arc<AtomicU64>, Json(cents): Json<u64>) -> Result<Json<u64>, StatusCode> {
    let number = charges.fetch_add(1, SeqCst) + 1;
    sleep(20 * SECOND).await;
    assert!(cents != 13, "the provider broke");
    if cents == 0 {
        Err(StatusCode::BAD_REQUEST)
    } else {
        Ok(Json(number))
    }
}

#[derive(Clone)]
struct Shop(LockManager, Arc<AtomicU64>);

impl Shop {
    fn new() -> Self {
        Self(LockManager::in_memory(), Arc::default())
    }

    async fn pay(&self, cents: u64) -> Result<u64, StatusCode> {
        Ok(self.0.scope(pay(self.1.clone(), Json(cents))).await?.0)
    }

    #[distributed_lock(key = "quote", ttl = "8s", remember = "1h", request = (), on_cancel = stop, manager = self.0)]
    async fn quote(&self, text: &str) -> Result<String, LockError> {
        Ok(text.to_owned())
    }

    fn lock(&self, key: &str) -> LockRequest<Remember> {
        self.0.lock(key).ttl(TTL).remember(HOUR)
    }
}

/// Runs a request whose closure returns this value.
macro_rules! run {
    ($request:expr, $value:expr) => {
        $request
            .run(move |_| async move { Ok::<_, ()>($value) })
            .await
            .map(Result::unwrap)
    };
}

#[tokio::test(start_paused = true)]
async fn retries_after_a_hang_up_get_the_first_result_until_it_expires() {
    let shop = Shop::new();
    assert!(timeout(SECOND, shop.pay(5)).await.is_err());
    assert_eq!(join_all((0..100).map(|_| shop.pay(5))).await, [Ok(1); 100]);
    sleep(23 * HOUR).await;
    assert_eq!(shop.pay(5).await, Ok(1));
    sleep(HOUR + SECOND).await;
    assert_eq!(shop.pay(5).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn an_error_and_a_panic_are_not_stored() {
    let shop = Shop::new();
    assert_eq!(shop.pay(0).await, Err(StatusCode::BAD_REQUEST));
    let other = shop.clone();
    assert!(
        tokio::spawn(async move { other.pay(13).await })
            .await
            .is_err()
    );
    assert_eq!(shop.pay(5).await, Ok(3));
}

#[tokio::test(start_paused = true)]
async fn another_request_with_the_same_key_is_422() {
    let shop = Shop::new();
    let conflict = Err(StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(
        join_all([5, 6, 5].map(|cents| shop.pay(cents))).await,
        [Ok(1), conflict, Ok(1)]
    );
    assert_eq!(shop.pay(6).await, conflict);
}

#[tokio::test]
async fn with_stop_the_function_can_borrow() {
    let shop = Shop::new();
    for text in ["first", "second"] {
        assert_eq!(shop.quote(text).await.unwrap(), "first");
    }
}

#[tokio::test]
async fn the_order_of_a_map_in_a_request_does_not_matter() {
    let shop = Shop::new();
    for call in 0..5 {
        let map: HashMap<_, _> = (0..50).map(|n| ((n, n), u128::MAX)).collect();
        let got = run!(shop.lock("k").request(&[map]), call).unwrap();
        assert_eq!((got.value, got.is_fresh), (0, call == 0));
    }
}

#[tokio::test]
async fn prices_come_back_with_every_bit() {
    let shop = Shop::new();
    let prices = || {
        (1..2000)
            .map(|n| f64::from(n) * 0.01 * 1.19)
            .collect::<Vec<_>>()
    };
    run!(shop.lock("k"), prices()).unwrap();
    assert_eq!(run!(shop.lock("k"), vec![0.0]).unwrap().value, prices());
}

#[tokio::test]
async fn a_result_that_cannot_be_read_is_an_error_and_no_second_run() {
    let shop = Shop::new();
    run!(shop.lock("large"), "x".repeat(70_000)).unwrap();
    run!(shop.lock("nan"), f64::NAN).unwrap();
    run!(shop.lock("map"), HashMap::from([((1, 2), 3)])).unwrap();
    run!(shop.lock("type"), "secret".to_owned()).unwrap();
    for (key, cause) in [
        ("large", "max_result_size"),
        ("nan", "read back"),
        ("map", "written as JSON"),
        ("type", "does not fit `u8`"),
    ] {
        let error = run!(shop.lock(key), 0_u8).unwrap_err();
        assert_matches!(error, LockError::Unreadable { .. });
        assert!(
            error.to_string().contains(cause) && !error.to_string().contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_result_without_a_value_still_rejects_another_request() {
    let shop = Shop::new();
    run!(shop.lock("k").request(&1), f64::NAN).unwrap();
    let error = run!(shop.lock("k").request(&2), 0.0).unwrap_err();
    assert_matches!(error, LockError::Conflict { .. });
}

#[tokio::test]
async fn the_advice_for_a_renamed_field_replays_the_results_of_both_versions() {
    #[derive(Serialize, Deserialize)]
    struct Original {
        cents: u64,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Renamed {
        amount: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct Repaired {
        #[serde(rename = "cents", alias = "amount")]
        amount: u64,
    }

    let shop = Shop::new();
    run!(shop.lock("old"), Original { cents: 250 }).unwrap();
    run!(shop.lock("new"), Renamed { amount: 300 }).unwrap();
    let error = run!(shop.lock("old"), Renamed { amount: 0 }).unwrap_err();
    let advice = r#"#[serde(rename = "old_name")]"#;
    assert!(error.to_string().contains(advice), "{error}");
    for (key, amount) in [("old", 250), ("new", 300)] {
        let replay = run!(shop.lock(key), Repaired { amount: 0 }).unwrap();
        assert_eq!(replay.value.amount, amount);
    }
}

#[tokio::test]
async fn the_error_names_a_missing_field_or_an_unknown_variant_but_no_stored_value() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Receipt {
        card: String,
        fee: u64,
    }

    #[derive(Debug, Serialize, Deserialize)]
    enum Declined {
        LowBalance,
    }

    let shop = Shop::new();
    run!(shop.lock("field"), serde_json::json!({"card": "secret"})).unwrap();
    run!(shop.lock("variant"), Err::<(), _>("secret".to_owned())).unwrap();
    run!(shop.lock("text"), "missing field `secret`".to_owned()).unwrap();

    let receipt = || Receipt {
        card: String::new(),
        fee: 0,
    };
    let field = run!(shop.lock("field"), receipt()).unwrap_err().to_string();
    for part in ["the field `fee`", "`Option`", "`#[serde(default)]`"] {
        assert!(field.contains(part), "{field}");
    }

    let variant = run!(shop.lock("variant"), Err::<(), _>(Declined::LowBalance));
    let variant = variant.unwrap_err().to_string();
    assert!(variant.contains("variant that is unknown"), "{variant}");
    assert!(!variant.contains("serde("), "{variant}");

    let text = run!(shop.lock("text"), receipt()).unwrap_err().to_string();
    assert!(![field, variant, text].concat().contains("secret"));
}

#[tokio::test(start_paused = true)]
async fn the_advice_for_a_changed_type_reads_both_forms() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Booking {
        id: u64,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Repaired {
        Old(u64),
        New(Booking),
    }

    let shop = Shop::new();
    run!(shop.lock("old"), 1).unwrap();
    run!(shop.lock("new"), Booking { id: 2 }).unwrap();
    let error = run!(shop.lock("old"), Booking { id: 0 }).unwrap_err();
    assert!(error.to_string().contains("#[serde(untagged)]"), "{error}");
    let old = run!(shop.lock("old"), Repaired::Old(0)).unwrap();
    assert_eq!(old.value, Repaired::Old(1));
    let new = run!(shop.lock("new"), Repaired::Old(0)).unwrap();
    assert_eq!(new.value, Repaired::New(Booking { id: 2 }));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_lost_its_lock_returns_the_result_of_the_next_one() {
    let shop = Shop::new();
    let slow = shop.lock("k").extend(false).on_lost(OnLost::Continue);
    let slow = tokio::spawn(slow.run(|_| async {
        sleep(3 * TTL).await;
        Ok::<_, ()>(1)
    }));
    sleep(2 * TTL).await;
    assert!(run!(shop.lock("k"), 2).unwrap().is_fresh);
    let got = slow.await.unwrap().unwrap().unwrap();
    assert_eq!((got.value, got.is_fresh), (2, false));
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_result_while_a_plain_lock_that_queued_behind_the_first_call_is_held() {
    let shop = Shop::new();
    let pay = || {
        shop.lock("k").run(|_| async {
            sleep(SECOND).await;
            Ok::<_, ()>(1)
        })
    };
    let plain = shop.0.lock("k").ttl(TTL).wait(TTL).acquire();
    let (first, lease) = tokio::join!(biased; pay(), plain);
    let _lease = lease.unwrap();

    assert!(first.unwrap().unwrap().is_fresh);
    assert!(!pay().await.unwrap().unwrap().is_fresh);
}

#[tokio::test]
async fn invalid_options_are_refused() {
    let shop = Shop::new();
    let unserializable = std::time::UNIX_EPOCH - SECOND;
    for request in [
        shop.0.lock_all(["a", "b"]).ttl(TTL).remember(HOUR),
        shop.0.lock("k").ttl(TTL).remember(HOUR * 10_000),
        shop.lock("k").hold_at_least(SECOND),
        shop.lock("k").request(&unserializable),
    ] {
        assert_matches!(run!(request, ()), Err(LockError::InvalidCall { .. }));
    }
}
