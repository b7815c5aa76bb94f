//! A result is stored if its numbers read back with the same value, however they are written.

use super::*;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use std::collections::{BTreeSet, HashSet};

#[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [value], ttl = "30s", database = db, transaction = _tx)]
async fn pay<T: Serialize + DeserializeOwned>(
    db: &SqlitePool,
    id: u32,
    value: Option<T>,
) -> Result<T, Error> {
    Ok(value.expect("a retry does not run the body"))
}

/// Stores the value, and returns what a retry gets, or else the refusal.
async fn replay<T: Serialize + DeserializeOwned>(
    db: &SqlitePool,
    id: u32,
    value: T,
) -> Result<T, String> {
    match alone().scope(pay(db, id, Some(value))).await {
        Ok(_) => Ok(alone().scope(pay(db, id, None)).await.unwrap()),
        Err(Error::Lock(error @ LockError::TransactionRefused { .. })) => Err(error.to_string()),
        Err(other) => panic!("{other:?}"),
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Hash)]
struct Float(#[serde(with = "rust_decimal::serde::float")] Decimal);

/// The form `arbitrary_precision` would change `serde_json` for all tests, so `newcomer` tests it.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Receipt {
    default: Decimal,
    #[serde(with = "rust_decimal::serde::str")]
    text: Decimal,
    #[serde(with = "rust_decimal::serde::str_option")]
    optional_text: Option<Decimal>,
    float: Float,
    #[serde(with = "rust_decimal::serde::float_option")]
    optional_float: Option<Decimal>,
    rates: HashSet<Float>,
    by_amount: BTreeMap<Decimal, u8>,
}

fn amount(random: &mut fastrand::Rng) -> Decimal {
    let digits = random.i128(0..10_i128.pow(random.clone().u32(0..=28)));
    let mut amount = Decimal::from_i128_with_scale(digits, random.u32(0..=28));
    if random.bool() {
        amount = amount.checked_div(random.u8(1..).into()).unwrap();
    }
    if random.bool() { -amount } else { amount }
}

#[tokio::test]
async fn a_decimal_is_stored_in_each_of_its_forms() {
    let (db, mut random) = (sqlite().await, fastrand::Rng::with_seed(164));
    let zeros = [-Decimal::new(0, 2), Decimal::ZERO, -Decimal::ZERO];
    for id in 0..1000 {
        let value = zeros.get(id as usize).copied();
        let value = value.unwrap_or_else(|| amount(&mut random));
        let receipt = Receipt {
            default: value,
            text: value,
            optional_text: Some(value),
            float: Float(value),
            optional_float: Some(value),
            // These are far enough apart to stay distinct as floats.
            rates: (1..9)
                .map(|n| Float(Decimal::from(n) / Decimal::from(id + 1)))
                .collect(),
            by_amount: [(value, 1)].into(),
        };

        let again = replay(&db, id, receipt).await;
        let again = again.unwrap_or_else(|error| panic!("{value}: {error}"));
        assert_eq!((again.default, again.text), (value, value));
    }
}

/// Reads back as the value that `then` has.
#[derive(Debug, Serialize)]
struct Changes<T> {
    total: T,
    then: T,
}

impl<'de, T: Deserialize<'de> + Clone> Deserialize<'de> for Changes<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let then: T = BTreeMap::<String, T>::deserialize(input)?
            .remove("then")
            .unwrap();
        let total = then.clone();
        Ok(Self { total, then })
    }
}

async fn is_stored<T: Serialize + DeserializeOwned + Clone>(total: T, then: T) -> bool {
    replay(&sqlite().await, 1, Changes { total, then })
        .await
        .is_ok()
}

#[tokio::test]
async fn numbers_count_by_their_value() {
    for (total, then, is_same) in [
        ("-0.00", "0", true),
        ("-$0.00", "$0.00", true),
        ("1.50 EUR", "1.5 EUR", true),
        ("1E+3", "1000.0", true),
        ("0.00025", "2.5e-4", true),
        ("100", "1", false),
        ("-0,00", "0,00", true),
        ("-1.50", "1.50", false),
        ("-0,50", "0,50", false),
        ("-0:30", "0:30", false),
        ("1.05", "1.5", false),
        ("1.005", "1.01", false),
        ("1.50 EUR", "1.50 USD", false),
        ("01234", "1234", false),
        ("0", "", false),
        ("9007199254740993", "9007199254740992", false),
        ("1e99999999999999999999", "1e99999999999999999998", false),
    ] {
        let stored = is_stored(total.to_owned(), then.to_owned()).await;
        assert_eq!(stored, is_same, "{total} and {then}");
    }

    assert!(is_stored(0.1 + 0.2, 0.3).await && is_stored(-0.0, 0.0).await);
    assert!(!is_stored(100_000_000_000.01, 100_000_000_000.02).await);
    assert!(!is_stored(1e-300, 0.0).await);
    assert!(!is_stored(u64::MAX, u64::MAX - 1).await);
    assert!(!is_stored(u128::MAX, u128::MAX - 1).await);
    assert!(!is_stored(vec![None::<u8>], vec![]).await);
    assert!(!is_stored(BTreeSet::from([1, 4]), BTreeSet::from([2, 3])).await);

    let number = |text: &str| text.parse::<serde_json::Value>().unwrap();
    assert!(is_stored(number("5"), number("5.0")).await);
    assert!(!is_stored(number("9007199254740993"), number("9007199254740992.0")).await);
}

#[tokio::test]
async fn a_refusal_names_the_field_but_not_its_value() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Line {
        cents: u32,
        #[serde(skip_deserializing)]
        card2: String,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Order {
        by_customer: BTreeMap<String, Vec<Line>>,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        line: Line,
    }

    let db = sqlite().await;
    let line = || Line {
        cents: 1,
        card2: "4242".into(),
    };
    let by_customer = [("alice".to_owned(), vec![line()])].into();
    let nested = replay(&db, 1, Order { by_customer }).await.unwrap_err();
    assert!(nested.contains("field `by_customer.card2`"), "{nested}");
    assert!(!nested.contains("4242") && !nested.contains("alice"));

    let flattened = replay(&db, 2, Flattened { line: line() })
        .await
        .unwrap_err();
    assert!(flattened.contains("field `card2`"), "{flattened}");
}
