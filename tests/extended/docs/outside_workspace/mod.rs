//! The tests that start a program of `examples/card-payments` other than its axum service. `scripts/test more recipes` builds those.

mod tonic_client;
mod with_provider;

use super::payments::{EACH, each_framework};
use super::real_servers::assert_separate_locks_and_no_work_cut_off;
use lock_tests::Postgres;
use lock_tests::processes::{Peer, example, stops};

each_framework::tests_of!(tonic, actix);

#[test]
fn serve_fails_with_actix_and_with_a_port_in_use() {
    for (server, cause) in [("actix", "`stop_signal()`"), ("tonic", "already in use")] {
        let output = example("failing_server").arg(server).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn the_printed_actix_handler_cuts_off_no_work() {
    let postgres = Postgres::start();
    stops::assert_no_work_is_cut_off(|| {
        let mut command = example("actix_handler");
        command.env("DATABASE_URL", postgres.url());
        command
    })
    .await;
}

#[tokio::test]
async fn each_actix_server_has_its_own_manager() {
    let page = include_str!("../../../../docs/recipes/web-frameworks.md");
    let layer = page.split('`').find(|code| code.starts_with(".wrap_fn("));
    assert!(include_str!("../real_servers/actix_servers.rs").contains(layer.unwrap()));
    let databases = [Postgres::start(), Postgres::start()];
    let mut command = example("actix_servers");
    command.env("FIRST_DATABASE_URL", databases[0].url());
    command.env("SECOND_DATABASE_URL", databases[1].url());

    let mut servers = Peer::start(command);
    let (first, second) = (servers.line().await, servers.line().await);
    assert_separate_locks_and_no_work_cut_off(&first, &second).await;
}
