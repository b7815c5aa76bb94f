//! A cluster that uses TLS for clients and between its servers.

use super::{TTL, assert_refused, manager};
use lock_runtime::{NodeSpec, Tls};
use lock_tests::cluster::Step;
use lock_tests::{Authority, Cluster, cycle};
use std::time::Duration;

/// The new owner had no slots before. So the manager learns its address from a redirect, and has to use TLS there too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_lock_survives_a_move_of_its_slot_over_tls() {
    let certificate = Authority::default().certificate();
    let options = Cluster::options().primaries(2).without_slots(1);
    let options = options.server(|server| server.behind_tls(&certificate));
    let cluster = options.start().await;
    assert!(cluster.url().starts_with("rediss+cluster://"));
    let (locks, rival) = (cluster.manager().await, cluster.manager().await);
    for key in cluster.key_on_each("k") {
        cycle(&locks, &key, TTL).await;
    }

    let slot = cluster.slot("k");
    let (from, to) = (cluster.owner(slot), &cluster.servers()[2]);
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    cluster
        .reshard(slot, from, to, async |step: Step| {
            let renewed = lease.extend().await;
            renewed.unwrap_or_else(|error| panic!("{step:?}: {error}"));
            let busy = rival.lock("k").ttl(TTL).acquire().await;
            let error = busy.expect_err("held");
            assert!(error.is_busy(), "{step:?}: {error}");
        })
        .await;
    assert!(to.exists("k"));
    lease.release().await.expect("held");
    cycle(&rival, "k", TTL).await;
    cluster.assert_no_keys("k*").await;
}

#[tokio::test]
async fn the_certificates_of_all_servers_are_checked() {
    let certificate = Authority::default().certificate();
    let options = Cluster::options().server(|server| server.behind_tls(&certificate));
    let cluster = options.start().await;
    let url = cluster.url();
    let url = url.split_once('?').expect("options").0.to_owned() + "?replicas=0";
    let another = Tls::new().ca_pem(Authority::new("another").pem());
    let locks = manager(NodeSpec::from(url).tls(another), Duration::from_secs(1));
    assert_refused(&locks, "is of an authority that is not trusted").await;
}
