//! Passwords that expire.

use super::{TTL, assert_refused, config_error, logged, manager, try_cycle};
use lock_runtime::admin::DownCause;
use lock_runtime::{Credentials, NodeSpec};
use lock_tests::servers::gateway::Gateway;
use lock_tests::{Cluster, DEADLINE, Proxy, RedisServer, acl, cycle, eventually, logs};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep_until};

const LIFETIME: Duration = Duration::from_secs(2);

fn calls(server: &RedisServer, command: &str) -> u64 {
    server.command_stats().get(command).copied().unwrap_or(0)
}

fn file_with(content: &[u8]) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    file
}

/// Each password has its own user. Deleting a user closes the connections that have not logged in again.
#[tokio::test]
async fn a_lock_is_held_through_ten_rotations() {
    let server = RedisServer::start();
    let proxy = Proxy::start(&server);
    let (issued, mut expiries) = tokio::sync::mpsc::unbounded_channel();
    let admin = redis::Client::open(server.admin_url()).unwrap();
    let node = NodeSpec::from(format!("redis://{}", proxy.name())).credentials(move || {
        let (issued, mut admin) = (issued.clone(), admin.clone());
        async move {
            let [user, password] = [(); 2].map(|()| fastrand::u64(..).to_string());
            redis::cmd("ACL")
                .arg("SETUSER")
                .arg(&user)
                .arg(acl::permissions())
                .arg(format!(">{password}"))
                .exec(&mut admin)?;
            issued.send((user.clone(), Instant::now() + LIFETIME))?;
            Ok(Credentials::new(password).user(user).expires_in(LIFETIME))
        }
    });
    let locks = manager(node);
    let lease = locks
        .lock("k")
        .ttl(3 * LIFETIME)
        .wait(DEADLINE)
        .acquire()
        .await
        .expect("free");
    let token = server.get("k");
    for _ in 0..10 {
        let (user, expiry) = expiries.recv().await.unwrap();
        sleep_until(expiry).await;
        assert_eq!(server.command::<u8>(&["ACL", "DELUSER", &user]), 1);
        assert_eq!(server.get("k"), token);
    }
    assert!(!lease.is_lost());
    lease.release().await.expect("held");
    // A busy machine can miss an expiry, which costs a connection.
    assert!(calls(&server, "auth") > 3 * proxy.connections());
}

#[tokio::test]
async fn a_provider_that_fails_panics_or_blocks_does_not_stop_renewals() {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    static RESUMED: OnceLock<()> = OnceLock::new();
    logs::capture();
    let server = RedisServer::options().user("locks", "hunter2").start();
    let node = NodeSpec::from(format!("redis://locks@{}", server.name()));
    let locks = manager(node.credentials(|| async {
        match CALLS.fetch_add(1, SeqCst) {
            0 => tokio::time::sleep(Duration::from_millis(1)).await,
            1 => return Err("cannot replace hunter2".into()),
            2 => panic!("on purpose"),
            _ => *RESUMED.wait(),
        }
        Ok(Credentials::new("hunter2").expires_in(Duration::ZERO))
    }));
    let lease = locks
        .lock("k")
        .ttl(4 * LIFETIME)
        .acquire()
        .await
        .expect("free");
    eventually(DEADLINE, "the provider blocks", || CALLS.load(SeqCst) > 3).await;
    assert_eq!(
        server.command::<u8>(&["CLIENT", "KILL", "USER", "locks"]),
        1
    );
    server.reset_command_stats();
    eventually(DEADLINE, "a renewal", || calls(&server, "pexpire") > 0).await;
    lease.release().await.expect("held");
    logged("the provider panicked").await;
    assert!(!logs::captured().contains("hunter2"));
    RESUMED.set(()).unwrap();
}

#[tokio::test]
async fn a_provider_that_fails_at_the_start_is_named_and_called_again() {
    static PASSWORD: OnceLock<&str> = OnceLock::new();
    let server = RedisServer::options().password("hunter2").start();
    let node = NodeSpec::from(format!("redis://{}", server.name()));
    let locks = manager(node.credentials(|| async {
        Ok(Credentials::new(*PASSWORD.get().ok_or("sealed")?).expires_in(Duration::MAX))
    }));
    assert_refused(&locks, "no credentials: the provider failed: sealed").await;
    assert_eq!(
        locks.check().await.servers[0].cause,
        Some(DownCause::NoCredentials)
    );
    PASSWORD.set("hunter2").unwrap();
    cycle(&locks, "k", TTL).await;
}

/// The connection stays open, and the provider is not due for a minute.
#[tokio::test]
async fn a_revoked_token_is_replaced() {
    static VALID: AtomicUsize = AtomicUsize::new(1000);
    let server = RedisServer::start();
    let mut token = String::new();
    let gateway = Gateway::start(&server, move |words, forward| {
        let valid = VALID.load(SeqCst).to_string();
        match &*words[0] {
            "AUTH" if words[1] == valid => {
                token = valid;
                "+OK\r\n".to_owned()
            }
            "AUTH" => "-ERR invalid password\r\n".to_owned(),
            _ if token == valid => forward(),
            _ => "-NOAUTH expired\r\n".to_owned(),
        }
    });
    let locks = manager(
        NodeSpec::from(gateway.url())
            .credentials(|| async { Ok(Credentials::new(VALID.load(SeqCst).to_string())) }),
    );
    try_cycle(&locks, "before").await.unwrap();
    VALID.fetch_add(1, SeqCst);
    cycle(&locks, "after", TTL).await;
}

#[tokio::test]
async fn nodes_share_the_calls_of_a_provider() {
    let servers = RedisServer::start_all(vec![RedisServer::options(); 3]);
    let urls: Vec<_> = servers
        .iter()
        .map(|server| format!("redis://shop@{}", server.name()))
        .collect();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let locks = manager(NodeSpec::from(urls.join(",")).credentials(move || {
        counted.fetch_add(1, SeqCst);
        async { Ok(Credentials::new(acl::password())) }
    }));
    try_cycle(&locks, "k").await.unwrap();
    assert_eq!(calls.load(SeqCst), 1);
    drop(locks);
    eventually(DEADLINE, "its thread ends with the manager", || {
        Arc::strong_count(&calls) == 1
    })
    .await;
}

#[tokio::test]
async fn a_password_file_is_read_again_and_mistakes_in_it_cost_no_lock() {
    logs::capture();
    let cluster = Cluster::options()
        .primaries(1)
        .server(|server| server.user("locks", "hunter1"))
        .start()
        .await;
    let server = &cluster.servers()[0];
    let file = file_with(b"\xef\xbb\xbfhunter1\r\n");
    let locks = manager(format!(
        "redis+cluster://locks@{}?replicas=0&password_file={}",
        server.name(),
        file.path().display()
    ));
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    for (content, warning) in [
        ("", "it is empty"),
        ("hunter2\n", "refuses the new credentials"),
    ] {
        std::fs::write(&file, content).unwrap();
        logged(warning).await;
        lease.extend().await.expect("the old login stays");
    }
    server.command::<()>(&["ACL", "SETUSER", "locks", "resetpass", ">hunter2"]);
    server.command::<u8>(&["CLIENT", "KILL", "USER", "locks"]);
    cycle(&locks, "other", TTL).await;
    lease.release().await.expect("held");
    assert!(!logs::captured().contains("hunter"));
}

#[tokio::test]
async fn a_refused_login_is_repeated_slowly() {
    let server = RedisServer::options().password("hunter2").start();
    let proxy = Proxy::start(&server);
    let start = Instant::now();
    let _locks = manager(format!("redis://:wrong@{}", proxy.name()));
    eventually(DEADLINE, "four attempts", || proxy.connections() >= 4).await;
    assert!(start.elapsed() >= Duration::from_millis(750));
}

#[test]
fn a_wrong_source_of_the_password_stops_the_start() {
    for (url, content, reason) in [
        ("redis://127.0.0.1:1", &b"\n"[..], "it is empty"),
        ("redis://127.0.0.1:1", b"user\nhunter2", "several lines"),
        ("redis://127.0.0.1:1", b"\xff\xfeh\0", "not UTF-8"),
        ("redis://:hunter2@127.0.0.1:1", b"x", "given twice"),
        ("redis://127.0.0.1:1?password_file=x", b"x", "given twice"),
        ("memory()", b"x", "has no password"),
    ] {
        let error = config_error(NodeSpec::from(url).password_file(file_with(content).path()));
        assert!(
            error.contains(reason) && !error.contains("hunter2"),
            "{error}"
        );
    }
    let error = config_error("redis://127.0.0.1:1?password_file=hunter2");
    assert!(
        error.contains("No such file") && !error.contains("hunter2"),
        "{error}"
    );
}

#[tokio::test]
async fn a_refused_password_with_quotes_or_spaces_gets_a_hint() {
    logs::capture();
    let server = RedisServer::options().password("hunter2").start();
    let with = |file: &NamedTempFile| {
        manager(NodeSpec::from(format!("redis://{}", server.name())).password_file(file.path()))
    };
    for (content, hint) in [
        ("\"hunter2\"\n", "has quotes around it"),
        ("'hunter2'", "has quotes around it"),
        ("hunter2 \n", "begins or ends with a space"),
        ("\thunter2", "begins or ends with a space"),
    ] {
        let file = file_with(content.as_bytes());
        assert_refused(&with(&file), hint).await;
    }
    assert!(!logs::captured().contains("hunter2"));

    let file = file_with(b"hunter2");
    let locks = with(&file);
    lock_tests::ready(&locks).await;
    std::fs::write(&file, "\"hunter2\"").unwrap();
    eventually(DEADLINE, "a new password gets the hint too", || {
        logs::captured().lines().any(|line| {
            line.contains("refuses the new credentials") && line.contains("has quotes around it")
        })
    })
    .await;
}
