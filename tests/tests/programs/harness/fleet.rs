//! A fleet of several servers, and its assertions.

use crate::programs::harness::client::Client;
use crate::programs::harness::{SILENCE, block_on, panic_message};
use lock_tests::{Fleet, Proxy, RedisServer};
use std::collections::BTreeSet;

#[test]
fn a_fleet_finds_the_keys_of_its_nodes() {
    let fleet = Fleet::start(5);
    let ports: BTreeSet<u16> = fleet.servers().iter().map(RedisServer::port).collect();
    assert_eq!(ports.len(), 5);
    assert_eq!(
        fleet.lock_nodes().split(',').collect::<Vec<_>>(),
        fleet.urls()
    );

    for server in &fleet.servers()[..2] {
        server.command::<()>(&["SET", "job", "me", "PX", "60000"]);
    }
    fleet.servers()[1].kill();
    assert_eq!(fleet.nodes_with("job"), 1);
    fleet.assert_no_key_without_ttl();
    let message = panic_message(|| block_on(fleet.assert_no_keys_within(SILENCE, "j*")));
    assert!(
        message.contains("job = me, ") && message.contains(&fleet.servers()[0].name()),
        "{message}"
    );

    fleet.servers()[4].command::<()>(&["HSET", "fence", "a", "1"]);
    let message = panic_message(|| fleet.assert_no_key_without_ttl());
    assert!(message.contains("fence = hash, -1 ms"), "{message}");

    fleet.servers()[0].command::<()>(&["PEXPIRE", "job", "100"]);
    block_on(fleet.assert_no_keys("job"));
}

#[test]
fn clients_of_a_fleet_connect_through_its_proxies() {
    let fleet = Fleet::start(2).behind_proxies();
    let urls: Vec<String> = fleet.proxies().iter().map(Proxy::url).collect();
    assert_eq!(fleet.urls(), urls);
    assert_eq!(
        Client::to(&fleet.proxies()[1])
            .ask(&["SET", "a", "1"])
            .expect("a response"),
        "+OK"
    );
    assert_eq!(fleet.values("a"), [None, Some("1".to_owned())]);
}
