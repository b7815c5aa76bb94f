//! A field that a result gains has to be recorded, so that the test sees its later edits.

use super::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

/// Makes a call of the function `name`, whose body returns `value`.
async fn call<T>(db: &SqlitePool, name: &'static str, id: u8, value: T) -> Result<(), LockError>
where
    T: Serialize + DeserializeOwned + Send + 'static,
{
    let lock = lock_runtime::installed()?
        .lock(format!("{name}:{id}"))
        .name(name);
    let lock = lock.remember(HOUR).request(&()).transaction(db.clone());
    let ended = lock.run(move |_, _| Box::pin(async move { Ok::<_, ()>(value) }));
    ended.await.map(drop)
}

#[derive(Default, Serialize, Deserialize)]
struct Deployed {
    cents: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct WithFee<T> {
    cents: u32,
    fee: Option<T>,
}

fn with_fee<T>(fee: T) -> WithFee<T> {
    let fee = Some(fee);
    WithFee { cents: 0, fee }
}

#[tokio::test]
async fn a_new_field_needs_a_new_call_which_then_catches_its_edits() {
    #[derive(Default, Serialize, Deserialize)]
    struct Renamed {
        cents: u32,
        charge: Option<u32>,
    }

    let recording = Recording::of(async |db| call(db, "pay", 1, Deployed::default()).await).await;
    let parts = [
        "`pay:1` replays a value with the field `result.fee`",
        "a new id",
    ];
    recording
        .assert_fails(async |db| call(db, "pay", 1, with_fee(5)).await, &parts)
        .await;

    let other_function = async |db: &SqlitePool| {
        call(db, "pay", 1, with_fee(5)).await?;
        call(db, "refund", 1, with_fee(5)).await
    };
    recording.assert_fails(other_function, &parts).await;

    let new_call = async |db: &SqlitePool| {
        call(db, "pay", 1, with_fee(5)).await?;
        call(db, "pay", 2, with_fee(5)).await
    };
    recording.assert_adds(new_call).await;

    let renamed = async |db: &SqlitePool| {
        call(db, "pay", 1, Renamed::default()).await?;
        call(db, "pay", 2, Renamed::default()).await
    };
    let retyped = async |db: &SqlitePool| {
        call(db, "pay", 1, with_fee(String::new())).await?;
        call(db, "pay", 2, with_fee(String::new())).await
    };
    let unreadable = ["`pay:2` got `Unreadable`"];
    recording.assert_fails(renamed, &unreadable).await;
    recording.assert_fails(retyped, &unreadable).await;
}

#[derive(Serialize, Deserialize)]
struct Collections<T: Eq + std::hash::Hash, F> {
    by_id: HashMap<String, T>,
    by_number: HashMap<u8, T>,
    set: HashSet<T>,
    #[serde(flatten)]
    flattened: F,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Line {
    item: u8,
}

#[derive(PartialEq, Eq, Hash, Serialize, Deserialize)]
struct LineWithTax {
    item: u8,
    tax: Option<u8>,
}

/// No two ids have a map key in common.
fn collections<T: Eq + std::hash::Hash, F: Default>(
    id: u8,
    line: fn(u8) -> T,
) -> Collections<T, F> {
    let items = || id * 10..id * 10 + 8;
    Collections {
        by_id: items().map(|it| (format!("item{it}"), line(it))).collect(),
        by_number: items().map(|it| (it, line(it))).collect(),
        set: items().map(line).collect(),
        flattened: F::default(),
    }
}

#[tokio::test]
async fn neither_the_order_nor_the_keys_of_a_collection_matter() {
    let deployed = async |db: &SqlitePool| {
        call(
            db,
            "pay",
            1,
            collections::<_, Deployed>(1, |item| Line { item }),
        )
        .await
    };
    let extended = async |db: &SqlitePool, ids: &[u8]| {
        for id in ids {
            let value = collections::<_, WithFee<u8>>(*id, |item| LineWithTax { item, tax: None });
            call(db, "pay", *id, value).await?;
        }
        Ok::<_, LockError>(())
    };

    let recording = Recording::of(deployed).await;
    for _ in 0..50 {
        assert_eq!(recording.run(deployed).await, None);
    }

    let parts = [
        "the field `result.by_id.*.tax`, `result.by_number.*.tax`, `result.fee`, `result.set.tax`, which",
    ];
    recording
        .assert_fails(async |db| extended(db, &[1]).await, &parts)
        .await;
    recording
        .assert_adds(async |db| extended(db, &[1, 2]).await)
        .await;
    for _ in 0..50 {
        assert_eq!(
            recording.run(async |db| extended(db, &[1, 2]).await).await,
            None
        );
    }
}

#[tokio::test]
async fn a_default_that_no_body_returns_needs_no_call() {
    #[derive(Serialize, Deserialize)]
    enum Source {
        Unknown { since: u16 },
        Card,
    }
    #[derive(Serialize, Deserialize)]
    struct WithSource {
        cents: u32,
        #[serde(default = "unknown")]
        source: Source,
    }
    fn unknown() -> Source {
        Source::Unknown { since: 2020 }
    }

    let recording = Recording::of(async |db| call(db, "pay", 1, Deployed::default()).await).await;
    let calls = async |db: &SqlitePool| {
        for id in [1, 2] {
            let source = Source::Card;
            call(db, "pay", id, WithSource { cents: 0, source }).await?;
        }
        Ok::<_, LockError>(())
    };
    recording.assert_adds(calls).await;
}
