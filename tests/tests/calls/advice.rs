//! Error messages name a fix that is safe to follow.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, RedisServer, patient_builder, ready};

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
