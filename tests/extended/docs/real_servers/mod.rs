//! The layers of "Test a real server" in `docs/guide/testing.md`, with two servers in one process.

mod shop;

use axum::extract::State;
use axum::http::Uri;
use lock_tests::http::{ask, send};
use lock_tests::{DEADLINE, Postgres, eventually_async};
use tokio::net::TcpListener;

include!("axum_app.rs");

const PAGE: &str = include_str!("../../../../docs/guide/testing.md");

fn routes(db: PgPool) -> Router {
    let respond = async |State(db), uri: Uri| shop::respond(db, uri.path()).await;
    Router::new().fallback(respond).with_state(db)
}

pub(super) async fn assert_separate_locks_and_no_work_cut_off(first: &str, second: &str) {
    let until_count_is = async |count: &str| {
        let is_reached = || async { ask(first, "POST /count", "").await.body == count };
        eventually_async(DEADLINE, count, is_reached).await;
    };

    let first_client = send(first, "POST /buy", "").await;
    until_count_is("1 begun, 0 booked").await;
    let second_client = send(second, "POST /buy", "").await;
    until_count_is("2 begun, 0 booked").await;

    drop((first_client, second_client));
    for server in [first, second] {
        let response = ask(server, "POST /buy", "").await;
        assert!(response.body.contains("is busy"), "{}", response.body);
    }
    ask(first, "POST /open", "").await;
    until_count_is("2 begun, 2 booked").await;
}

#[tokio::test]
async fn each_axum_server_has_its_own_manager() {
    lock_tests::require_own_process();
    let databases = [Postgres::start(), Postgres::start()];
    let start = async |postgres: &Postgres| {
        let db = PgPool::connect(&postgres.url()).await.unwrap();
        let app = build_app(db, LockManager::in_memory()).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(axum::serve(listener, app).into_future());
        address
    };

    let (first, second) = (start(&databases[0]).await, start(&databases[1]).await);
    assert_separate_locks_and_no_work_cut_off(&first, &second).await;
}

#[test]
fn the_errors_of_a_test_without_the_layer_name_its_section() {
    lock_tests::require_own_process();
    let missing = lock_runtime::installed().unwrap_err();
    lock_runtime::install(LockManager::in_memory()).unwrap();
    let second = lock_runtime::install(LockManager::in_memory()).unwrap_err();

    assert!(PAGE.contains("\n## Test a real server\n"));
    for error in [missing.to_string(), second.to_string()] {
        assert!(
            error.contains("docs/guide/testing.md#test-a-real-server"),
            "{error}"
        );
    }
}
