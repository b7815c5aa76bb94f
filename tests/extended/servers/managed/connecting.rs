//! The first connection, and the reasons why a connection fails.

use super::{TTL, assert_refused, manager, try_cycle};
use lock_runtime::admin::DownCause;
use lock_runtime::{Credentials, LockError, NodeSpec};
use lock_tests::{Authority, Mode, Proxy, RedisServer};
use std::assert_matches;
use std::future::pending;
use std::time::Duration;

/// Connecting and acquiring need three round trips, which take longer than `node_timeout`.
#[tokio::test]
async fn the_first_call_works_on_a_distant_server_with_tls() {
    let node_timeout = Duration::from_secs(2);
    let server = RedisServer::options()
        .behind_tls(&Authority::default().certificate())
        .start();
    let proxy = Proxy::start(&server);
    proxy.set(Mode::Delay {
        requests: Duration::ZERO,
        answers: node_timeout * 2 / 5,
    });
    let locks = crate::servers::manager(proxy.url(), node_timeout);
    let (cycled, is_ready) = tokio::join!(try_cycle(&locks, "k"), locks.ready());
    cycled.unwrap();
    assert!(is_ready);
}

fn never_connected(server: &RedisServer) -> NodeSpec {
    NodeSpec::from(format!("redis://{}", server.name()))
        .credentials(|| async { Ok(pending::<Credentials>().await) })
}

/// The second caller waits in the queue of this process, and must not take that for a busy lock.
#[tokio::test]
async fn the_wait_for_the_first_connection_ends_as_an_outage() {
    let server = RedisServer::start();
    let locks = crate::servers::manager(never_connected(&server), Duration::from_millis(500));
    let call = || locks.lock("k").ttl(TTL).acquire();
    for result in <[_; 2]>::from(tokio::join!(call(), call())) {
        let error = result.expect_err("no connection");
        assert!(
            error.is_outage() && error.to_string().contains("not connected yet"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_shutdown_ends_the_wait_for_the_first_connection() {
    let server = RedisServer::start();
    let locks = manager(never_connected(&server));
    let mut call = Box::pin(locks.lock("k").ttl(TTL).acquire());
    assert!(futures_util::poll!(&mut call).is_pending());
    let _ = locks.shutdown(Duration::ZERO).await;
    let result = futures_util::FutureExt::now_or_never(call);
    assert_matches!(result, Some(Err(LockError::ShuttingDown { .. })));
}

#[tokio::test]
async fn at_maxclients_the_reason_of_the_server_is_shown() {
    let server = RedisServer::options().everything_permitted().start();
    let first = manager(server.url());
    try_cycle(&first, "k").await.unwrap();
    server.set_config("maxclients", "1");
    let locks = manager(server.url());
    assert_refused(&locks, "ERR max number of clients reached").await;
    assert_eq!(
        locks.check().await.servers[0].cause,
        Some(DownCause::TooManyClients)
    );
}

#[tokio::test]
async fn a_proxy_without_a_server_is_named() {
    let server = RedisServer::start();
    let proxy = Proxy::start(&server);
    server.kill();
    assert_refused(
        &manager(proxy.url()),
        "a proxy may have no server behind it",
    )
    .await;
}
