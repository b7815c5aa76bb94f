//! A server reports each command that the documented user may not use.

use crate::programs::harness::client::Client;
use crate::programs::harness::panic_message;
use lock_tests::{RedisServer, acl};

#[test]
fn a_command_that_the_documented_user_may_not_use_fails_the_test() {
    let server = RedisServer::start();
    let login = ["AUTH", acl::USER, acl::password()];
    let mut library = Client::connect(server.port()).expect("the server listens");
    assert_eq!(library.ask(&login).expect("a response"), "+OK");
    assert_eq!(library.ask(&["SET", "a", "1"]).expect("a response"), "+OK");
    let refused = library.ask(&["FLUSHALL"]).expect("a response");
    assert!(refused.starts_with("-NOPERM"), "{refused}");
    let message = panic_message(move || drop(server));
    assert!(message.contains("command flushall"), "{message}");
}
