//! Only a Redis replica that can confirm a write counts.

use lock_runtime::NodeSpec;
use lock_runtime::admin::FindingKind;
use lock_tests::{DEADLINE, RedisServer, eventually, eventually_async, patient_builder};

#[tokio::test]
async fn a_replica_that_is_still_synchronizing_does_not_count() {
    let options = || RedisServer::options().everything_permitted();
    let primary = options()
        .argument("--repl-diskless-sync", "yes")
        .argument("--repl-diskless-sync-delay", "600")
        .start();
    let _replica = options().replica_of(&primary).start();
    eventually(DEADLINE, "the replica waits for its data", || {
        let info: String = primary.command(&["INFO", "replication"]);
        info.contains("state=wait_bgsave")
    })
    .await;

    let node = NodeSpec::from(primary.url()).replicas(1);
    let locks = patient_builder().node(node).build().unwrap();
    let has_too_few = async || {
        let mut findings = locks.check().await.findings.into_iter();
        findings.any(|finding| finding.kind == FindingKind::TooFewReplicas)
    };
    assert!(has_too_few().await);

    primary.set_config("repl-diskless-sync-delay", "0");
    eventually_async(DEADLINE, "the replica counts", || async {
        !has_too_few().await
    })
    .await;
}
