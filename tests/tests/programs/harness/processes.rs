//! Child processes, Python and the examples.

use crate::programs::harness::{child, panic_message};
use lock_tests::processes::{Peer, example, python};

#[tokio::test]
async fn a_peer_answers_pauses_and_ends() {
    let mut peer = Peer::start(child(&["echo"]));
    peer.write_line("one");
    peer.expect("one").await;
    peer.pause();
    peer.write_line("two");
    peer.resume();
    peer.expect("two").await;
    peer.write_line("three");
    peer.close_input();
    let (status, lines) = peer.finish().await;
    assert_eq!((status.success(), lines), (true, vec!["three".to_owned()]));

    let mut peer = Peer::start(child(&["echo"]));
    peer.terminate();
    assert!(!peer.finish().await.0.success());
}

#[tokio::test]
async fn python_has_the_requested_package() {
    let mut command = python(&["sqlite3"]);
    command.args(["-c", "import sqlite3; print(sqlite3.Row.__name__)"]);
    let (status, lines) = Peer::start(command).finish().await;
    assert_eq!((status.success(), lines), (true, vec!["Row".to_owned()]));
}

#[test]
fn a_missing_example_is_named() {
    let message = panic_message(|| example("no-such-example"));
    assert!(
        message.contains("examples/no-such-example") && message.contains("cargo build"),
        "{message}"
    );
}

#[test]
fn no_other_test_gets_a_port_that_was_dropped() {
    let address = lock_tests::port::ReservedPort::new().address();
    let other = tokio::net::TcpSocket::new_v4().expect("a socket");
    let refused = other.bind(address).expect_err("the port is reserved");
    assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse);
}
