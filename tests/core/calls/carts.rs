//! A loop in `keys`, without a database.

use axum::extract::Json;
use axum::response::IntoResponse;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Range;

/// Only a manager with a prefix can list all of its locks.
fn manager() -> LockManager {
    let builder = LockManager::builder().node(lock_runtime::memory());
    builder.prefix("shop:").build().unwrap()
}

async fn held() -> Result<Vec<String>, LockError> {
    let listing = lock_runtime::installed()?.list("", 2000).await?;
    let keys = listing
        .locks
        .iter()
        .map(|lock| lock.key.as_str().to_owned());
    Ok(keys.collect())
}

type Held = Result<Vec<String>, LockError>;

#[distributed_lock(keys = [for seat in seats { "seat:{seat}" }])]
async fn only_seats(seats: Range<u64>) -> Held {
    held().await
}

#[distributed_lock(keys = ["wallet:{user}", for seat in seats { "seat:{seat}" }])]
async fn with_wallet(user: u8, seats: &[u8]) -> Held {
    assert!(seats.len() < 2000);
    held().await
}

#[tokio::test]
async fn each_item_is_locked_once_and_an_empty_collection_leaves_the_other_keys() {
    let calls = async {
        let keys = with_wallet(7, &[2, 1, 2]).await.unwrap();
        assert_eq!(keys, ["seat:1", "seat:2", "wallet:7"]);
        assert_eq!(with_wallet(7, &[]).await.unwrap(), ["wallet:7"]);
        let error = only_seats(0..0).await.unwrap_err();
        assert_matches!(error, LockError::InvalidKey { .. });
        assert_eq!(held().await.unwrap(), [""; 0]);
    };
    manager().scope(calls).await;
}

#[tokio::test]
async fn one_busy_item_keeps_the_body_from_running() {
    let locks = manager();
    let _taken = locks.lock("seat:3").acquire().await.unwrap();
    assert!(locks.scope(only_seats(0..4)).await.unwrap_err().is_busy());
    locks.scope(only_seats(0..3)).await.unwrap();
}

#[tokio::test]
async fn the_loop_takes_any_pattern_and_works_on_any_kind_of_function() {
    struct Hall {
        rows: BTreeMap<char, u8>,
    }

    impl Hall {
        #[distributed_lock(keys = [for (row, r#type) in &self.rows { "row:{row}:{type:02}" }, for n in 0..1 { "n:{n}" }])]
        async fn method(&self) -> Held {
            held().await
        }
    }

    #[async_trait::async_trait]
    trait Sell {
        async fn sell(&self, seats: Vec<(u8, String)>) -> Held;
    }

    #[async_trait::async_trait]
    impl Sell for Hall {
        #[distributed_lock(keys = [for seat in &seats { "seat:{seat.1}" }, for row in self.rows.keys() { "row:{row}" }])]
        async fn sell(&self, seats: Vec<(u8, String)>) -> Held {
            assert_eq!(seats.len(), 1);
            held().await
        }
    }

    #[distributed_lock(keys = [for seat in &seats { "seat:{seat}" }])]
    async fn handler(Json(seats): Json<Vec<u8>>) -> Held {
        held().await
    }

    #[distributed_lock(keys = [for name in names.unwrap_or_default() { "name:{name}" }, for id in (0..0).chain(ids) { "id:{id}" }])]
    async fn consuming(names: Option<Vec<String>>, ids: impl IntoIterator<Item = u8>) -> Held {
        held().await
    }

    macro_rules! generated {
        ($seats:ident, $element:expr) => {
            #[distributed_lock(keys = [$element])]
            async fn generated($seats: &[u8]) -> Held {
                held().await
            }
        };
    }
    generated!(
        seats,
        for &seat in seats {
            "seat:{seat}"
        }
    );

    let hall = Hall {
        rows: [('a', 1)].into(),
    };
    let calls = async {
        assert_eq!(hall.method().await.unwrap(), ["n:0", "row:a:01"]);
        let sold = hall.sell(vec![(0, "x".to_owned())]).await;
        assert_eq!(sold.unwrap(), ["row:a", "seat:x"]);
        assert_eq!(handler(Json(vec![4])).await.unwrap(), ["seat:4"]);
        let consumed = consuming(Some(vec!["a".to_owned()]), [5]).await;
        assert_eq!(consumed.unwrap(), ["id:5", "name:a"]);
        assert_eq!(generated(&[6]).await.unwrap(), ["seat:6"]);
    };
    manager().scope(calls).await;
}

#[tokio::test]
async fn more_than_1024_keys_get_400_but_lock_all_takes_them() {
    let locks = manager();
    assert_eq!(locks.scope(only_seats(0..1024)).await.unwrap().len(), 1024);
    locks.scope(with_wallet(7, &[1; 1023])).await.unwrap();

    for refused in [
        locks.scope(only_seats(0..1025)).await,
        locks.scope(only_seats(0..u64::MAX)).await,
        locks.scope(with_wallet(7, &[1; 1024])).await,
    ] {
        let error = refused.unwrap_err();
        assert!(error.to_string().contains("more than 1024"), "{error}");
        assert_eq!(error.into_response().status(), 400);
    }
    drop(locks.lock_all(0..2000).acquire().await.unwrap());
}

#[tokio::test]
async fn no_log_line_lists_more_than_a_few_keys() {
    logs::capture();
    let locks = manager();
    locks.scope(only_seats(0..1000)).await.unwrap();
    locks.scope(only_seats(0..2000)).await.unwrap_err();
    let seats = (0..1000).map(|seat| format!("seat:{seat}"));
    let lease = locks.lock_all(seats).acquire().await.unwrap();
    locks.scope(only_seats(0..1000)).await.unwrap_err();

    let log = format!("{}{lease:?}", logs::captured());
    assert!(log.contains("seat:3 and 996 more"), "{log}");
    assert!(log.matches("seat:").count() < 40, "{log}");
}

#[tokio::test]
async fn a_branch_takes_format_a_plain_literal_or_a_constant_with_braces() {
    const TAGGED: &str = "{shop}:all";

    #[distributed_lock(keys = [
        if is_guest { format!("session:{id}") } else { format!("user:{id}") },
        if is_guest { "guests" } else { TAGGED },
    ])]
    async fn visit(is_guest: bool, id: u8) -> Held {
        held().await
    }

    let keys = async |is_guest| manager().scope(visit(is_guest, 7)).await.unwrap();
    assert_eq!(keys(true).await, ["guests", "session:7"]);
    assert_eq!(keys(false).await, ["user:7", TAGGED]);
}

#[tokio::test]
#[forbid(for_loops_over_fallibles)]
async fn a_loop_over_an_option_is_an_optional_key() {
    #[distributed_lock(keys = ["user", for code in &coupon { "coupon:{code}" }, for id in gift { "gift:{id}" }])]
    async fn order(coupon: Option<String>, gift: Option<u8>) -> Held {
        held().await
    }

    let both = manager().scope(order(Some("a".into()), Some(2))).await;
    assert_eq!(both.unwrap(), ["coupon:a", "gift:2", "user"]);
    assert_eq!(manager().scope(order(None, None)).await.unwrap(), ["user"]);
}
