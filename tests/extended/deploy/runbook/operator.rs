//! The user `operator` of `deploy/redis/users.acl`.

use crate::operators::repository;
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, lockctl};
use lock_tests::version::installed;
use lock_tests::{DEADLINE, eventually_blocking};
use std::net::TcpStream;
use std::process::Command;
use tempfile::TempDir;

/// The oldest server does not start if the file has a command that it does not know.
#[test]
fn the_operator_can_list_locks_on_the_oldest_server_and_a_service_cannot() {
    let port = ReservedPort::new();
    let folder = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let mut server = Command::new(installed("6.2"));
    server.args(["--bind", "127.0.0.1", "--port", &port.number().to_string()]);
    server
        .arg("--aclfile")
        .arg(repository("deploy/redis/users.acl"))
        .current_dir(&folder);
    let _server = Peer::start(server);
    eventually_blocking(DEADLINE, "the server listens", || {
        TcpStream::connect(port.address()).is_ok()
    });
    let run = |login: &str, arguments: &str| {
        let mut command = lockctl::command();
        command.env("LOCK_NODES", format!("redis://{login}@{}", port.address()));
        command.envs([("LOCK_PREFIX", "shop:"), ("LOCK_NODE_TIMEOUT_MS", "5000")]);
        let output = command
            .args(arguments.split(' '))
            .output()
            .expect("lockctl starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    };
    let (shop, operator) = ("shop:password", "operator:lockctl-password");
    run(shop, "run --key report --ttl 30s --every 1h -- true").expect("the job runs");
    let refusal = run(shop, "list").expect_err("a service may not scan");
    assert!(refusal.contains("scan"), "{refusal}");
    let table = run(operator, "list").expect("an operator may scan");
    assert!(table.contains("report"), "{table}");
    run(operator, "rerun report --yes").expect("an operator may write");
}
