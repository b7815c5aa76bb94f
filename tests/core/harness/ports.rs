//! A port stays reserved for the test that had it.

#[test]
fn no_other_test_gets_a_port_that_was_dropped() {
    let address = lock_tests::port::ReservedPort::new().address();
    let other = tokio::net::TcpSocket::new_v4().expect("a socket");
    let refused = other.bind(address).expect_err("the port is reserved");
    assert_eq!(refused.kind(), std::io::ErrorKind::AddrInUse);
}
