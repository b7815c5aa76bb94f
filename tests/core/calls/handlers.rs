//! The body of an axum handler finishes after its client has disconnected. Other functions are cancelled.

use axum::Json;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use std::assert_matches;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Shop(Arc<AtomicU8>);

impl Shop {
    async fn write_twice(&self, pause: u32) -> Result<(), LockError> {
        self.0.fetch_add(1, SeqCst);
        sleep(SECOND * pause).await;
        lock_runtime::assert_held();
        self.0.fetch_add(1, SeqCst);
        Ok(())
    }
}

/// Drops the call between its writes. Returns how many it has made by the end of a shutdown.
async fn writes<F: Future>(call: impl FnOnce(Shop) -> F) -> u8 {
    let (locks, shop) = (LockManager::in_memory(), Shop::default());
    let call = timeout(SECOND, locks.scope(call(shop.clone())));
    assert!(call.await.is_err());
    let report = locks.shutdown(SECOND * 3600).await;
    assert_eq!((report.stopped, report.left), (0, 0));
    shop.0.load(SeqCst)
}

#[distributed_lock(key = "seat:{id}", ttl = "8s")]
async fn buy(State(shop): State<Shop>, Path(id): Path<u32>) -> Result<(), LockError> {
    shop.write_twice(id).await
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_recognized_by_the_type_of_any_parameter() {
    type Order = Json<u32>;

    #[distributed_lock(key = "seat")]
    async fn aliased(shop: Shop, order: Order) -> Result<impl IntoResponse, LockError> {
        shop.write_twice(order.0).await
    }
    #[distributed_lock(key = "seat")]
    #[distributed_lock(key = "hall", permits = 2)]
    async fn stacked(shop: Shop, id: Path<u32>) -> Result<(), LockError> {
        shop.write_twice(*id).await
    }

    struct User;

    impl<S: Sync> axum::extract::FromRequestParts<S> for User {
        type Rejection = ();

        async fn from_request_parts(_: &mut http::request::Parts, _: &S) -> Result<Self, ()> {
            Ok(Self)
        }
    }
    #[distributed_lock(key = "seat")]
    async fn custom(shop: Shop, #[allow(unused_variables)] user: User) -> Result<(), LockError> {
        shop.write_twice(5).await
    }
    #[distributed_lock(key = "seat")]
    async fn optional(shop: Shop, _: Option<Json<u32>>) -> Result<(), LockError> {
        shop.write_twice(5).await
    }

    assert_eq!(writes(|shop| custom(shop, User)).await, 2);
    assert_eq!(writes(|shop| optional(shop, None)).await, 2);
    assert_eq!(writes(|shop| buy(State(shop), Path(5))).await, 2);
    assert_eq!(writes(|shop| aliased(shop, Json(5))).await, 2);
    assert_eq!(writes(|shop| stacked(shop, Path(5))).await, 2);
}

#[tokio::test(start_paused = true)]
async fn without_its_client_it_gets_max_hold_or_thirty_seconds() {
    #[distributed_lock(key = "seat", max_hold = "1m")]
    async fn limited(shop: Shop, Path(pause): Path<u32>) -> Result<(), LockError> {
        shop.write_twice(pause).await
    }

    logs::capture();
    assert_eq!(writes(|shop| buy(State(shop), Path(30))).await, 2);
    assert_eq!(writes(|shop| buy(State(shop), Path(32))).await, 1);
    assert!(logs::captured().contains("30s after its client had disconnected; set max_hold"));
    assert_eq!(writes(|shop| limited(shop, Path(50))).await, 2);
    assert_eq!(writes(|shop| limited(shop, Path(70))).await, 1);
}

#[tokio::test(start_paused = true)]
async fn it_keeps_its_lock_and_logs_its_error() {
    #[distributed_lock(key = "seat")]
    async fn fails(_: Path<u32>) -> anyhow::Result<()> {
        sleep(SECOND * 5).await;
        anyhow::bail!("sold out")
    }

    logs::capture();
    let locks = LockManager::in_memory();
    timeout(SECOND, locks.scope(fails(Path(1))))
        .await
        .unwrap_err();
    assert!(locks.lock("seat").acquire().await.unwrap_err().is_busy());
    locks
        .lock("seat")
        .wait(SECOND * 10)
        .run(|_| sleep(SECOND))
        .await
        .unwrap();
    assert!(logs::captured().contains("sold out"));
    assert_eq!(
        (locks.stats().failed_without_caller, locks.stats().cancelled),
        (1, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn with_its_client_it_sees_task_locals_and_has_no_limit() {
    tokio::task_local!(static USER: u8);

    #[distributed_lock(key = "seat")]
    async fn user(_: Path<u32>) -> Result<u8, LockError> {
        sleep(SECOND * 100).await;
        Ok(USER.get())
    }

    let call = LockManager::in_memory().scope(USER.scope(7, user(Path(1))));
    assert_eq!(call.await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn other_functions_are_cancelled_and_need_not_be_send() {
    mod web {
        pub(super) struct Json<T>(pub(super) T);
    }

    #[distributed_lock(key = "seat")]
    async fn same_name(
        web::Json(shop): web::Json<Rc<Shop>>,
        _: http::HeaderMap,
        _: axum::body::Bytes,
        _: (http::Method,),
        _: Option<lock_runtime::IdempotencyKey>,
    ) -> Result<(), LockError> {
        shop.write_twice(5).await
    }
    #[distributed_lock(key = "seat")]
    async fn borrows(shop: &Shop, _: Path<u32>) -> Result<(), LockError> {
        shop.write_twice(5).await
    }
    #[distributed_lock(key = "seat", on_cancel = stop)]
    #[distributed_lock(key = "hall")]
    async fn stops(State(shop): State<Shop>, _: Json<&'static str>) -> Result<(), LockError> {
        shop.write_twice(5).await
    }
    #[distributed_lock(key = "hall")]
    async fn around(shop: Shop) -> Result<(), LockError> {
        buy(State(shop), Path(5)).await
    }

    let headers = http::HeaderMap::new();
    assert_eq!(
        writes(|shop| same_name(
            web::Json(Rc::new(shop)),
            headers,
            "".into(),
            (http::Method::GET,),
            None
        ))
        .await,
        1
    );
    assert_eq!(writes(async |shop| borrows(&shop, Path(1)).await).await, 1);
    assert_eq!(writes(|shop| stops(State(shop), Json(""))).await, 1);
    assert_eq!(writes(around).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_parameter_that_no_router_accepts_rules_a_handler_out() {
    type Id = u64;

    macro_rules! writes_with {
        ($type:ty, $value:expr) => {{
            #[distributed_lock(key = "seat")]
            async fn last(shop: State<Shop>, _: $type) -> Result<(), LockError> {
                shop.write_twice(5).await
            }
            #[distributed_lock(key = "seat")]
            async fn first(_: $type, shop: State<Shop>) -> Result<(), LockError> {
                shop.write_twice(5).await
            }
            [
                writes(|shop| last(State(shop), $value)).await,
                writes(|shop| first($value, State(shop))).await,
            ]
        }};
    }

    assert_eq!(writes_with!(u64, 1), [1, 1]);
    assert_eq!(writes_with!(Id, 1), [1, 1]);
    assert_eq!(writes_with!(Option<f64>, None), [1, 1]);
    assert_eq!(
        writes_with!(&'static Shop, Box::leak(Box::default())),
        [2, 2]
    );
    assert_eq!(writes_with!(Vec<String>, Vec::new()), [1, 1]);
    assert_eq!(writes_with!(String, String::new()), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn while_thirty_two_bodies_lack_a_caller_only_new_calls_of_that_handler_are_refused() {
    #[distributed_lock(key = "other:{id}")]
    async fn other(Path(id): Path<u32>) -> Result<(), LockError> {
        buy(State(Shop::default()), Path(0)).await
    }
    #[distributed_lock(key = "finishes:{id}", on_cancel = finish)]
    async fn finishes(Path(id): Path<u32>) -> Result<(), LockError> {
        sleep(SECOND * 20).await;
        Ok(())
    }
    #[distributed_lock(key = "seat:{id}")]
    async fn buy(State(shop): State<Shop>, Path(id): Path<u32>) -> Result<(), LockError> {
        shop.write_twice(id.min(1) * 20).await
    }

    logs::capture();
    let (locks, shop) = (LockManager::in_memory(), Shop::default());
    let call = |id| locks.scope(buy(State(shop.clone()), Path(id)));
    for id in 1..=32 {
        timeout(SECOND / 100, call(id)).await.unwrap_err();
        let finishing = locks.scope(finishes(Path(id)));
        timeout(SECOND / 100, finishing).await.unwrap_err();
    }

    let error = call(0).await.unwrap_err();
    assert_matches!(error, LockError::Overloaded { .. });
    assert_eq!(error.http_status(), 503);
    let log = logs::captured();
    let line = log.lines().find(|line| line.starts_with("ERROR")).unwrap();
    for part in [
        "handlers::buy",
        "`on_cancel = stop`",
        "`on_cancel = finish`",
    ] {
        assert!(line.contains(part), "{line}");
    }

    locks.scope(other(Path(1))).await.unwrap();
    let elsewhere = buy(State(Shop::default()), Path(0));
    LockManager::in_memory().scope(elsewhere).await.unwrap();
    locks.scope(finishes(Path(33))).await.unwrap();
    assert_eq!(shop.0.load(SeqCst), 64);
    call(0).await.unwrap();
}

/// Hangs for 20 s for one id in ten.
#[distributed_lock(key = "vendor:{id}")]
async fn ask_vendor(Path(id): Path<u32>) -> Result<(), LockError> {
    let hangs = id.is_multiple_of(10);
    sleep(if hangs { SECOND * 20 } else { SECOND / 10 }).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_minority_of_calls_that_hang_does_not_fail_the_others() {
    let (locks, mut clients) = (LockManager::in_memory(), Vec::new());
    for id in 0..3000 {
        let call = locks.scope(ask_vendor(Path(id)));
        clients.push(tokio::spawn(timeout(SECOND * 5, call)));
        sleep(SECOND / 100).await;
    }

    let mut abandoned = 0;
    for client in clients {
        match client.await.unwrap() {
            Ok(result) => result.unwrap(),
            Err(_) => abandoned += 1,
        }
    }
    assert_eq!(abandoned, 300);
    assert_eq!(locks.shutdown(SECOND * 60).await.stopped, 0);
    assert_eq!(locks.stats().cancelled, 0);
}

#[tokio::test(start_paused = true)]
async fn earlier_successes_do_not_offset_a_later_stall() {
    let locks = LockManager::in_memory();
    let call = |id| timeout(SECOND / 5, locks.scope(ask_vendor(Path(id))));
    call(0).await.unwrap_err();
    for _ in 0..50 {
        call(1).await.unwrap().unwrap();
    }

    for id in 1..=32 {
        call(id * 10).await.unwrap_err();
    }
    let error = call(1).await.unwrap().unwrap_err();
    assert_matches!(error, LockError::Overloaded { .. });
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_would_answer_a_refusal_with_200_has_no_bound() {
    type Accepted = ();

    macro_rules! assert_all_finish {
        ($(-> $output:ty)?) => {{
            #[distributed_lock(key = "hook:{id}", on_busy = skip)]
            async fn hook(State(shop): State<Shop>, Path(id): Path<u32>) $(-> $output)? {
                shop.write_twice(20).await.unwrap();
            }

            let (locks, shop) = (LockManager::in_memory(), Shop::default());
            for id in 0..50 {
                let call = locks.scope(hook(State(shop.clone()), Path(id)));
                assert!(timeout(SECOND / 100, call).await.is_err());
            }
            locks.shutdown(SECOND * 60).await;
            assert_eq!(shop.0.load(SeqCst), 100);
        }};
    }

    assert_all_finish!();
    assert_all_finish!(-> Accepted);
    assert_all_finish!(-> impl IntoResponse);
}

#[tokio::test(start_paused = true)]
async fn a_burst_counts_only_while_its_own_bodies_run() {
    let locks = LockManager::in_memory();
    let call = |id, limit| timeout(limit, locks.scope(ask_vendor(Path(id))));
    for id in 0..40 {
        call(id * 10, SECOND / 100).await.unwrap_err();
        call(1, SECOND).await.unwrap().unwrap();
    }

    let burst = (0..40).map(|id| call(id * 10 + 2, SECOND / 100));
    futures_util::future::join_all(burst).await;
    let error = call(1, SECOND).await.unwrap().unwrap_err();
    assert_matches!(error, LockError::Overloaded { .. });
    sleep(SECOND).await;
    call(1, SECOND).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn handlers_with_one_name_have_their_own_bounds() {
    #[distributed_lock(key = "hangs:{id}", name = "shared")]
    async fn hangs(Path(id): Path<u32>) -> Result<(), LockError> {
        sleep(SECOND * 20).await;
        Ok(())
    }

    #[distributed_lock(key = "hook", name = "shared", on_busy = skip)]
    async fn hook(State(shop): State<Shop>) {
        shop.write_twice(1).await.unwrap();
    }

    let (locks, shop) = (LockManager::in_memory(), Shop::default());
    for id in 0..32 {
        let call = locks.scope(hangs(Path(id)));
        timeout(SECOND / 100, call).await.unwrap_err();
    }
    locks.scope(hangs(Path(32))).await.unwrap_err();
    locks.scope(hook(State(shop.clone()))).await;
    assert_eq!(shop.0.load(SeqCst), 2);
}
