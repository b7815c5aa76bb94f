//! A retry gets `Unreadable` if its type would lose a stored value, but not after a compatible change.

use super::*;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Returns a manager with this JSON as the result of `k`. It is not generic, so it is compiled only once.
async fn with_result(stored: Value) -> lock_runtime::LockManager {
    let locks = alone();
    let first = locks.lock("k").remember(HOUR);
    let first = first.run(|_| async { Ok::<_, ()>(stored) });
    first.await.unwrap().unwrap();
    locks
}

/// Returns whether a retry with the type `T` can read the stored JSON.
async fn replays<T: Serialize + DeserializeOwned + Send + 'static>(stored: Value) -> bool {
    let locks = with_result(stored).await;
    let retry = locks.lock("k").remember(HOUR);
    match retry.run(|_| async { Err::<T, _>(()) }).await {
        Ok(retry) => retry.is_ok(),
        Err(LockError::Unreadable { .. }) => false,
        Err(other) => panic!("{other}"),
    }
}

#[derive(Serialize, Deserialize)]
struct Receipt {
    #[serde(alias = "coupon")]
    voucher: Option<String>,
    #[serde(default)]
    items: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct Empty {}

#[derive(Serialize, Deserialize, PartialEq, Eq, Hash)]
#[serde(tag = "type")]
enum Tagged {
    Paid { voucher: Option<String> },
    Held { id: u8 },
}

#[derive(Serialize, Deserialize, PartialEq, Eq, Hash)]
enum Item {
    #[serde(alias = "Old")]
    Book {
        id: u8,
        note: Option<u8>,
    },
    Pen(u8),
}

#[tokio::test]
async fn a_renamed_field_or_a_removed_newtype_is_unreadable() {
    assert!(!replays::<Receipt>(json!({"code": "A", "items": []})).await);
    assert!(!replays::<Vec<Receipt>>(json!([{"voucher": "A", "lines": [1]}])).await);
    assert!(!replays::<Tagged>(json!({"type": "Paid", "code": "A"})).await);
    assert!(!replays::<Result<Receipt, String>>(json!({"Ok": {"Err": "low"}})).await);
    assert!(!replays::<Result<Receipt, ()>>(json!({"Ok": {"Err": null}})).await);
    assert!(!replays::<Result<Empty, String>>(json!({"Ok": {"Err": "low"}})).await);
}

#[tokio::test]
async fn a_renamed_number_or_flag_is_unreadable_whatever_its_value() {
    #[derive(Serialize, Deserialize)]
    struct Refund {
        total: Option<f64>,
    }

    for amount in [json!(-500), json!(12.5), json!(0), json!(false)] {
        let stored = json!({"amount": amount});
        assert!(!replays::<Refund>(stored).await, "{amount}");
    }
}

#[tokio::test]
async fn a_field_that_is_added_removed_or_aliased_still_replays() {
    for stored in [
        json!({"voucher": "A"}),
        json!({"voucher": "A", "items": [], "tip": 1}),
        json!({"coupon": "A"}),
        json!({"coupon": "A", "items": [], "tip": 1}),
        json!({"code": null, "items": []}),
        json!({"skipped_now": [], "items": []}),
    ] {
        assert!(replays::<Receipt>(stored.clone()).await, "{stored}");
    }
    assert!(replays::<Item>(json!({"Old": {"id": 1}})).await);
    let held = (0..20).map(|id| json!({"type": "Held", "id": id}));
    let set: Vec<_> = held.chain([json!({"type": "Paid"})]).collect();
    assert!(replays::<std::collections::HashSet<Tagged>>(json!(set)).await);
    let items = (0..20).flat_map(|id| [Item::Book { id, note: None }, Item::Pen(id)]);
    assert!(replays::<std::collections::HashSet<Item>>(json!(items.collect::<Vec<_>>())).await);
}

#[derive(Default, Serialize, Deserialize)]
struct Money {
    cents: u64,
    currency: String,
}

#[derive(Serialize, Deserialize)]
#[serde(from = "Both")]
struct Migrated {
    total: Money,
    voucher: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Both {
    New {
        total: Money,
        voucher: Option<String>,
    },
    Old {
        #[serde(default)]
        cents: u64,
        voucher: Option<String>,
    },
}

impl From<Both> for Migrated {
    fn from(both: Both) -> Self {
        match both {
            Both::New { total, voucher } => Self { total, voucher },
            Both::Old { cents, voucher } => {
                let currency = "EUR".to_owned();
                let total = Money { cents, currency };
                Self { total, voucher }
            }
        }
    }
}

/// Its conversion gives another value each time.
#[derive(Serialize, Deserialize)]
#[serde(from = "Migrated")]
struct Stamped {
    total: Money,
    stamp: u64,
}

impl From<Migrated> for Stamped {
    fn from(Migrated { total, .. }: Migrated) -> Self {
        let stamp = fastrand::u64(..);
        Self { total, stamp }
    }
}

#[tokio::test]
async fn a_field_that_the_type_converts_still_replays() {
    for stored in [
        json!({"cents": 5, "voucher": "A"}),
        json!({"cents": 5}),
        json!({"cents": 0, "voucher": "A"}),
    ] {
        assert!(replays::<Migrated>(stored.clone()).await, "{stored}");
    }
    assert!(replays::<Stamped>(json!({"cents": 5})).await);
    let many: Vec<_> = (0..2000).map(|cents| json!({"cents": cents})).collect();
    assert!(replays::<Vec<Migrated>>(json!(many)).await);
}

#[tokio::test]
async fn a_rename_is_unreadable_whatever_else_the_result_has() {
    #[derive(Serialize, Deserialize)]
    struct Aliased {
        #[serde(alias = "old")]
        new: Receipt,
    }
    #[derive(Serialize, Deserialize)]
    struct Random {
        #[serde(default = "random")]
        id: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct ReadOnly {
        #[serde(default, skip_serializing)]
        _legacy: u8,
        #[serde(default)]
        total_cents: u64,
    }
    fn random() -> u64 {
        fastrand::u64(..)
    }

    assert!(!replays::<Migrated>(json!({"cents": 5, "code": "A"})).await);
    assert!(!replays::<Aliased>(json!({"old": {"code": "A"}})).await);
    assert!(!replays::<ReadOnly>(json!({"_legacy": 7, "cents": 500})).await);
    assert!(!replays::<Random>(json!({"number": 1})).await);
}

#[tokio::test]
async fn a_conversion_never_gets_a_result_without_its_old_field() {
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

    static HAS_LACKED_BOTH: AtomicBool = AtomicBool::new(false);

    #[derive(Serialize, Deserialize)]
    #[serde(from = "Either")]
    struct Converted {
        total: u64,
    }
    #[derive(Deserialize)]
    struct Either {
        total: Option<u64>,
        euros: Option<u64>,
    }
    impl From<Either> for Converted {
        fn from(Either { total, euros }: Either) -> Self {
            // The panic itself would be caught, except with `panic = "abort"`.
            HAS_LACKED_BOTH.fetch_or(total.or(euros).is_none(), SeqCst);
            let total = total.unwrap_or_else(|| euros.expect("an old result") * 100);
            Self { total }
        }
    }

    assert!(replays::<Converted>(json!({"euros": 5})).await);
    assert!(!HAS_LACKED_BOTH.load(SeqCst));
}

#[tokio::test]
async fn a_renamed_field_of_an_untagged_enum_is_unreadable() {
    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Plain {
        id: u8,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Order {
        Plain(Plain),
        Discounted { id: u8, voucher: Option<String> },
    }

    assert!(!replays::<Order>(json!({"id": 1, "code": "A"})).await);
    assert!(replays::<Order>(json!({"id": 1, "voucher": "A"})).await);
}
