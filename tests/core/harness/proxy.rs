//! Every fault of the proxy, seen from the client and from the server.

use crate::harness::client::Client;
use lock_tests::{DEADLINE, Mode, Proxy, RedisServer, eventually_blocking};
use std::io::ErrorKind;
use std::time::{Duration, Instant};

fn proxied() -> (RedisServer, Proxy) {
    let server = RedisServer::start();
    let proxy = Proxy::start(&server);
    (server, proxy)
}

#[test]
fn forwards_and_counts_bytes_and_connections() {
    let (server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    assert_eq!(client.ask(&["SET", "a", "1"]).expect("a response"), "+OK");
    assert_eq!(server.get("a").as_deref(), Some("1"));
    let request = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n";
    assert_eq!(proxy.bytes_to_server(), request.len() as u64);
    eventually_blocking(DEADLINE, "the response is counted", || {
        proxy.bytes_to_client() == 5
    });
    assert_eq!((proxy.connections(), proxy.open_connections()), (1, 1));
    drop(client);
    eventually_blocking(DEADLINE, "the closed connection is gone", || {
        proxy.open_connections() == 0
    });
}

#[test]
fn refuses_connections_and_later_listens_on_the_same_port() {
    let (_server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    assert_eq!(client.ask(&["PING"]).expect("a response"), "+PONG");
    for _ in 0..3 {
        proxy.set(Mode::Refuse);
        let refused = Client::connect(proxy.port())
            .err()
            .map(|error| error.kind());
        assert_eq!(refused, Some(ErrorKind::ConnectionRefused));
        proxy.set(Mode::Pass);
        assert_eq!(
            Client::to(&proxy).ask(&["PING"]).expect("a response"),
            "+PONG"
        );
    }
    assert!(client.is_reset());
}

#[test]
fn a_blackhole_holds_requests_until_it_ends() {
    let (server, proxy) = proxied();
    let mut early = Client::to(&proxy);
    assert_eq!(early.ask(&["PING"]).expect("a response"), "+PONG");
    proxy.set(Mode::Blackhole);
    let mut late = Client::to(&proxy);
    late.send(&["SET", "late", "1"]);
    early.send(&["SET", "early", "1"]);
    assert!(early.is_silent() && late.is_silent());
    assert_eq!(server.keys("*"), Vec::<String>::new());
    proxy.set(Mode::Pass);
    assert_eq!(early.answer().expect("a late response"), "+OK");
    assert_eq!(late.answer().expect("a late response"), "+OK");
    assert_eq!(server.keys("*"), ["early", "late"]);
}

#[test]
fn holds_responses_and_delivers_them_later() {
    let (server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    proxy.set(Mode::HoldAnswers);
    client.send(&["SET", "a", "1"]);
    eventually_blocking(DEADLINE, "the request is executed", || server.exists("a"));
    assert!(client.is_silent());
    proxy.set(Mode::Pass);
    assert_eq!(client.answer().expect("a late response"), "+OK");
}

#[test]
fn drops_responses() {
    let (server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    proxy.set(Mode::DropAnswers);
    client.send(&["SET", "a", "1"]);
    eventually_blocking(DEADLINE, "the request is executed", || server.exists("a"));
    assert!(client.is_silent());
    proxy.set(Mode::Pass);
    assert!(client.is_reset());
    assert_eq!(
        Client::to(&proxy)
            .ask(&["GET", "nothing"])
            .expect("a response"),
        "$-1"
    );
}

#[test]
fn delays_keep_the_order_and_do_not_limit_the_rate() {
    let (_server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    let (requests, answers) = (Duration::from_millis(60), Duration::from_millis(40));
    proxy.set(Mode::Delay { requests, answers });
    let start = Instant::now();
    // Each request is a chunk of its own, because it is sent on its own.
    for _ in 0..100 {
        client.send(&["INCR", "n"]);
    }
    for n in 1..=100 {
        assert_eq!(client.answer().expect("a response"), format!(":{n}"));
    }
    let elapsed = start.elapsed();
    assert!(elapsed >= requests + answers, "{elapsed:?}");
    assert!(
        elapsed < 30 * (requests + answers),
        "{elapsed:?}: the delays add up"
    );
}

#[test]
fn closes_the_connection_after_a_request_was_executed() {
    let (server, proxy) = proxied();
    proxy.set(Mode::CutAfter {
        word: "SET".to_owned(),
        times: 1,
    });
    let mut client = Client::to(&proxy);
    assert!(
        client
            .ask(&["CLIENT", "SETNAME", "SETS"])
            .expect("another command passes")
            .starts_with('+')
    );
    client.send(&["set", "a", "1"]);
    assert!(client.is_reset());
    assert_eq!((server.get("a").as_deref(), proxy.cuts()), (Some("1"), 1));
    assert_eq!(
        Client::to(&proxy)
            .ask(&["SET", "a", "2"])
            .expect("a second request passes"),
        "+OK"
    );

    proxy.set(Mode::CutAfter {
        word: "my key".to_owned(),
        times: usize::MAX,
    });
    for count in 2..5 {
        let mut client = Client::to(&proxy);
        client.send(&["INCR", "my key"]);
        assert!(client.is_reset());
        assert_eq!(proxy.cuts(), count);
    }
    assert_eq!(server.get("my key").as_deref(), Some("3"));
}

#[test]
fn resets_open_connections() {
    let (_server, proxy) = proxied();
    let mut clients: Vec<Client> = (0..3).map(|_| Client::to(&proxy)).collect();
    for client in &mut clients {
        assert_eq!(client.ask(&["PING"]).expect("a response"), "+PONG");
    }
    proxy.reset();
    assert_eq!(proxy.open_connections(), 0);
    assert!(clients.iter_mut().all(Client::is_reset));
    assert_eq!(
        Client::to(&proxy).ask(&["PING"]).expect("a response"),
        "+PONG"
    );
}

#[test]
fn drops_packets_of_open_connections_without_closing_them() {
    let (server, proxy) = proxied();
    let mut silent = Client::to(&proxy);
    assert_eq!(silent.ask(&["PING"]).expect("a response"), "+PONG");
    proxy.drop_state();
    silent.send(&["SET", "a", "1"]);
    assert!(silent.is_silent());
    let mut client = Client::to(&proxy);
    assert_eq!(client.ask(&["PING"]).expect("a response"), "+PONG");
    assert!(silent.is_silent() && !server.exists("a"));
    assert_eq!(proxy.open_connections(), 2);
    drop(silent);
    eventually_blocking(DEADLINE, "the proxy notices the closed connection", || {
        proxy.open_connections() == 1
    });
    proxy.drop_state();
    proxy.reset();
    assert!(client.is_reset());
}

#[test]
fn changes_its_target_and_changes_it_back() {
    let (server, proxy) = proxied();
    let other = RedisServer::start();
    let mut client = Client::to(&proxy);
    assert_eq!(client.ask(&["PING"]).expect("a response"), "+PONG");
    for (to, value) in [(&other, "1"), (&server, "2")] {
        proxy.forward_to(to.address());
        assert!(client.is_reset());
        client = Client::to(&proxy);
        assert_eq!(client.ask(&["SET", "a", value]).expect("a response"), "+OK");
        assert_eq!(to.get("a").as_deref(), Some(value));
    }
}

#[test]
fn closes_connections_if_its_server_is_killed() {
    let (server, proxy) = proxied();
    let mut client = Client::to(&proxy);
    assert_eq!(client.ask(&["PING"]).expect("a response"), "+PONG");
    server.kill();
    assert!(client.answer().is_err());
    assert!(Client::to(&proxy).is_reset());
}
