//! Error messages name a fix that is safe to follow.

use lock_runtime::{LockError, LockManager, install};
use lock_tests::{
    DEADLINE, RedisServer, SentinelDeployment, eventually_async, patient_builder, ready,
};

#[tokio::test]
async fn a_conflict_warns_that_the_earlier_request_may_have_succeeded() {
    let locks = LockManager::in_memory();
    let pay = async |cents: u32| {
        let lock = locks.lock("k").remember(100 * DEADLINE).request(&cents);
        lock.run(|_| async { Ok::<_, ()>(()) }).await
    };
    pay(1).await.unwrap().unwrap();
    let error = pay(2).await.unwrap_err().to_string();
    for part in [
        "was already used for another request;",
        "may have succeeded",
        "request type",
    ] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn a_missing_key_pattern_is_named() {
    let server = RedisServer::options().user("narrow", "secret").start();
    server.command::<()>(&["ACL", "SETUSER", "narrow", "resetkeys", "~shop:*"]);
    let node = format!("redis://narrow:secret@{}", server.name());
    let locks = patient_builder()
        .node(node)
        .prefix("shop:")
        .build()
        .unwrap();
    ready(&locks).await;
    let job = locks.lock("job").every(DEADLINE).run(|_| async {});
    let error = job.await.unwrap_err().to_string();
    assert!(
        error.contains("NOPERM") && error.contains("~{shop:*"),
        "{error}"
    );
    let report = locks.check().await.to_string();
    for part in [
        "~{shop:*", "fencing", "jobs", "leader", "remember", "permits",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn the_hosts_of_a_cluster_or_of_sentinels_belong_in_one_url() {
    for (scheme, path) in [("redis+cluster", ""), ("redis+sentinel", "/group")] {
        let nodes = format!("{scheme}://127.0.0.1:1{path},{scheme}://127.0.0.1:2{path}");
        let error = LockManager::builder()
            .prefix("")
            .nodes(&nodes)
            .build()
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&format!("one URL, as in {scheme}://")),
            "{error}"
        );
    }
}

#[test]
fn a_second_install_points_tests_to_scope() {
    lock_tests::require_own_process();
    install(LockManager::in_memory()).unwrap();
    let error = install(LockManager::in_memory()).unwrap_err().to_string();
    assert!(error.contains("in_memory_all_due().scope("), "{error}");
}

#[tokio::test]
async fn a_sentinel_that_requires_a_password_names_its_option() {
    let options = SentinelDeployment::options().password("s3rver");
    let sentinels = options.sentinel_login("locks", "s3ntinel").start().await;
    let url = sentinels.url(sentinels.group());
    let (url, _credentials) = url.split_once('?').unwrap();
    let locks = patient_builder()
        .node(format!("{url}?replicas=0"))
        .build()
        .unwrap();
    let error = eventually_async(DEADLINE, "a sentinel responds", || async {
        let error = locks.lock("k").acquire().await.unwrap_err().to_string();
        if error.contains("NOAUTH") {
            Ok(error)
        } else {
            Err(error)
        }
    })
    .await;
    assert!(error.contains("sentinel_password"), "{error}");
}

#[tokio::test]
async fn full_nodes_advise_a_separate_redis() {
    let server = RedisServer::options()
        .argument("--maxmemory", "16mb")
        .start();
    server.command::<()>(&["SETRANGE", "cache", "13000000", "x"]);
    let locks = patient_builder().node(server.url()).build().unwrap();
    ready(&locks).await;
    let call = locks.lock("k").remember(DEADLINE);
    let error = call
        .run(|_| async { Ok::<_, ()>(()) })
        .await
        .unwrap_err()
        .to_string();
    for part in ["no room for a new result", "separate Redis", "noeviction"] {
        assert!(error.contains(part), "{error}");
    }
}

#[tokio::test]
async fn the_guide_gets_an_http_status_out_of_anyhow() {
    let status = |error: anyhow::Error| error.downcast_ref().map_or(500, LockError::http_status);
    let outage = LockManager::unavailable()
        .lock("k")
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(status(outage.into()), 503);
    assert_eq!(status(anyhow::anyhow!("declined")), 500);
    let guide = include_str!("../../../docs/recipes/web-frameworks.md");
    assert!(
        guide.contains("error.downcast_ref().map_or(500, lock_runtime::LockError::http_status)")
    );
}
