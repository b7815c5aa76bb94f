//! `IdempotencyKey` as an axum extractor, with keys as clients send them.

use crate::transactions::*;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, Request, State};
use axum::routing::{Router, post};
use lock_runtime::{IdempotencyKey, distributed_lock};
use lock_tests::Fleet;
use tower::ServiceExt;

const UUID: &str = "3f2b8c1e-9d4a-4e6f-8a7b-5c0d1e2f3a4b";

fn new_receipt() -> String {
    fastrand::u128(..).to_string()
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = &(&id, cents), name = "pay")]
async fn in_redis(id: IdempotencyKey, Path(cents): Path<u32>) -> Result<String, LockError> {
    Ok(new_receipt())
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = &(&id, cents), name = "pay")]
async fn with_string(id: String, cents: u32) -> Result<String, LockError> {
    Ok(new_receipt())
}

#[distributed_lock(key = "account:7", idempotency_key = "debit:{id}", remember = "1h",
    request = &(&id, cents), database = db, transaction = _tx, name = "debit")]
async fn in_postgres(
    State(db): State<PgPool>,
    id: IdempotencyKey,
    Path(cents): Path<u32>,
) -> Result<String, LockError> {
    Ok(new_receipt())
}

async fn send(app: &Router, path: &str, keys: &[&[u8]]) -> (u16, String) {
    let mut request = Request::post(path);
    for key in keys {
        request = request.header("Idempotency-Key", *key);
    }
    let request = request.body(Body::empty()).unwrap();
    let response = app.clone().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body(), 1024).await.unwrap();
    (status, String::from_utf8(body.into()).unwrap())
}

#[tokio::test]
async fn each_shape_of_key_runs_once_whether_it_is_bare_quoted_or_repeated() {
    let (fleet, (_postgres, db)) = (Fleet::start(1), start().await);
    let locks = fleet.patient_manager().await;
    let keys = [
        UUID,
        &UUID.to_uppercase(),
        &format!("shop-node-retry-{UUID}"),
        &format!("{{{UUID}}}"),
        &format!("a{{{UUID}}}"),
        "01JGZ3K8Q4",
        "order:17/try 2",
        "YQ+/==",
        "0",
        "größe-7\"",
        &"x".repeat(255),
    ];
    let mut receipts = std::collections::HashSet::new();
    for handler in [post(in_redis), post(in_postgres)] {
        let app = Router::new()
            .route("/{cents}", handler)
            .with_state(db.clone());
        for key in keys {
            let quoted = format!("\"{key}\"");
            let (bare, quoted) = (key.as_bytes(), quoted.as_bytes());
            let first = locks.scope(send(&app, "/5", &[bare])).await;
            assert_eq!(first.0, 200, "{key}");
            for retry in [&[bare][..], &[quoted], &[bare, bare], &[bare, quoted]] {
                assert_eq!(locks.scope(send(&app, "/5", retry)).await, first, "{key}");
            }
            assert_eq!(locks.scope(send(&app, "/6", &[bare])).await.0, 422, "{key}");
            assert!(receipts.insert(first), "{key}");
        }
    }
}

#[tokio::test]
async fn a_bad_header_gets_400_even_if_the_key_is_optional() {
    let optional = async |id: Option<IdempotencyKey>| format!("{id:?}");
    let app = Router::new()
        .route("/{cents}", post(in_redis))
        .route("/optional", post(optional));
    let invalid: [&[&[u8]]; 14] = [
        &[b""],
        &[b"\"\""],
        &[b"\" \""],
        &[b"\"\"a\"\""],
        &[b"null"],
        &[b"\"undefined\""],
        &[b"None"],
        &[b"[object Object]"],
        &[b"00000000-0000-0000-0000-000000000000"],
        &[&[b'x'; 256]],
        &[b"a\tb"],
        &[b"\xff"],
        &[b"a", b"A"],
        &[b"a", b""],
    ];
    for keys in invalid {
        for path in ["/5", "/optional"] {
            let (status, message) = send(&app, path, keys).await;
            assert_eq!(status, 400, "{path} {keys:?}");
            assert!(message.contains("send a unique key"), "{message}");
        }
    }

    assert_eq!(send(&app, "/5", &[]).await.0, 400);
    assert_eq!(send(&app, "/optional", &[]).await.1, "None");
    assert_eq!(send(&app, "/optional", &[b"a"]).await.1, r#"Some("a")"#);
}

#[tokio::test]
async fn it_replays_the_result_of_a_string_with_the_same_text() {
    let locks = alone();
    let first = locks.scope(with_string(UUID.into(), 5)).await.unwrap();
    let retry = locks.scope(in_redis(UUID.parse().unwrap(), Path(5))).await;
    assert_eq!(retry.unwrap(), first);
}
