//! A manager renews all its locks at once if its only node restarts, because the node may have lost them.

use lock_tests::{DEADLINE, Disk, Fleet, Mode, eventually, patient_builder};
use std::time::Duration;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

/// No regular renewal is due during a test.
const TTL: Duration = Duration::from_hours(1);

#[tokio::test]
async fn thousands_of_locks_are_restored_after_each_restart() {
    let fleet = Fleet::start(1);
    let server = &fleet.servers()[0];
    let locks = patient_builder().nodes(&fleet.lock_nodes()).max_ttl(TTL);
    let locks = locks.build().unwrap();
    lock_tests::ready(&locks).await;
    let mut leases = Vec::new();
    for number in 0..3000 {
        let request = locks.lock(format!("held:{number}")).ttl(TTL);
        leases.push(request.acquire().await.unwrap());
    }

    for _ in 0..2 {
        server.restart(Disk::Lose).await;
        eventually(DEADLINE, "all locks are back", || {
            server.keys("held:*").len() == leases.len()
        })
        .await;
    }
    assert!(leases.iter().all(|lease| !lease.is_lost()));
}

#[tokio::test]
async fn a_leader_stops_if_another_has_taken_its_lock() {
    let fleet = Fleet::start(1).behind_proxies();
    let (server, proxy) = (&fleet.servers()[0], &fleet.proxies()[0]);
    let locks = patient_builder().nodes(&fleet.lock_nodes()).max_ttl(TTL);
    let locks = locks.build().unwrap();
    let (sender, mut terms) = unbounded_channel();
    tokio::spawn(locks.lead("indexer").ttl(TTL).run(move |term| {
        sender.send(term).unwrap();
        std::future::pending::<()>()
    }));
    let term = terms.recv().await.unwrap();

    proxy.set(Mode::Refuse);
    server.restart(Disk::Lose).await;
    let _: () = server.command(&["SET", "indexer", "another leader", "PX", "3600000"]);
    proxy.set(Mode::Pass);

    let lost = timeout(DEADLINE, term.lease().lost()).await;
    lost.expect("the first leader stops");
}
