//! Servers that lack commands, or have stricter rules for scripts.

use super::{TTL, manager, try_cycle};
use lock_runtime::admin::ServerState;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::RedisServer;
use lock_tests::servers::gateway::Gateway;

#[distributed_lock(key = "job:{id}", ttl = "60s", every = "1h", on_busy = error, manager = locks, max_hold = "30d")]
async fn job(locks: &LockManager, id: u8) -> Result<u8, LockError> {
    Ok(id)
}

#[distributed_lock(key = "pay:{id}", ttl = "60s", remember = "1h", request = (), on_cancel = stop, manager = locks, name = "pay")]
async fn pay(locks: &LockManager, id: u8) -> Result<u64, LockError> {
    Ok(fastrand::u64(..))
}

/// Uses each of the three scripts that release a lock.
async fn release_each_kind(locks: &LockManager, server: &RedisServer, id: u8) {
    try_cycle(locks, "k").await.unwrap();
    job(locks, id).await.unwrap();
    job(locks, id).await.expect_err("it has run");
    assert_eq!(pay(locks, id).await.unwrap(), pay(locks, id).await.unwrap());
    assert_eq!(server.keys("[kjp]*"), [""; 0]);
}

/// The keys and the arguments of a script.
fn script(words: &[String]) -> Option<(&[String], &[String])> {
    words[0]
        .starts_with("EVAL")
        .then(|| words[3..].split_at(words[2].parse().unwrap()))
}

fn has_mark(words: &[String]) -> bool {
    words.iter().any(|word| word.ends_with(":lock-waits"))
}

#[tokio::test]
async fn eval_is_enough() {
    let server = RedisServer::start();
    let gateway = Gateway::start(&server, |words, forward| match &*words[0] {
        name @ ("SCRIPT" | "EVALSHA" | "INFO") => format!("-ERR unknown command '{name}'\r\n"),
        _ => forward(),
    });
    let builder = lock_tests::patient_builder().node(gateway.url());
    let locks = builder.accept("eviction").build().unwrap();
    release_each_kind(&locks, &server, 1).await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    lease.extend().await.expect("held");
    let report = locks.check().await;
    assert_eq!(report.servers[0].state, ServerState::Votes, "{report}");
    assert!(!report.to_string().contains("ACL SETUSER"), "{report}");
}

#[tokio::test]
async fn each_script_has_a_key_and_declares_all_of_them() {
    let server = RedisServer::start();
    let gateway = Gateway::start(&server, |words, forward| match script(words) {
        Some(([], _)) => "-ERR a script needs a key\r\n".to_owned(),
        Some((keys, arguments)) if has_mark(arguments) && !has_mark(keys) => {
            "-ERR undeclared key\r\n".to_owned()
        }
        _ => forward(),
    });
    let locks = manager(gateway.url());
    let finds_jobs = async || {
        locks
            .check()
            .await
            .to_string()
            .contains("their records are lost")
    };
    assert!(!finds_jobs().await);
    release_each_kind(&locks, &server, 1).await;
    assert!(finds_jobs().await);
    assert_eq!(server.keys("*lock-runtime:check*"), [""; 0]);
}

#[tokio::test]
async fn a_release_works_if_its_mark_is_refused() {
    let server = RedisServer::start();
    for (id, error) in (1..).zip([
        "TRYAGAIN later",
        "CROSSSLOT keys",
        "NOPERM No permissions to access a key",
    ]) {
        let gateway = Gateway::start(&server, move |words, forward| match script(words) {
            Some((keys, _)) if has_mark(keys) => format!("-{error}\r\n"),
            _ => forward(),
        });
        release_each_kind(&manager(gateway.url()), &server, id).await;
    }
}

#[tokio::test]
async fn a_release_works_without_the_permission_for_its_mark() {
    let server = RedisServer::options().user("locks", "secret").start();
    let connect = || manager(format!("redis://locks:secret@{}", server.name()));
    let before = connect();
    try_cycle(&before, "k").await.unwrap();
    server.command::<()>(&["ACL", "SETUSER", "locks", "resetkeys", "~k"]);
    for locks in [before, connect()] {
        try_cycle(&locks, "k").await.unwrap();
        assert!(!server.exists("k"));
    }
}

#[tokio::test]
async fn without_config_the_check_advises_no_commands() {
    let options = RedisServer::options()
        .user("locks", "secret")
        .without("CONFIG");
    let server = options
        .argument("--maxmemory-policy", "volatile-lru")
        .start();
    server.command::<()>(&["ACL", "SETUSER", "locks", "-time", "-client"]);
    let report = manager(format!("redis://locks:secret@{}", server.name()))
        .check()
        .await
        .to_string();
    for (advice, is_given) in [
        ("noeviction in the settings", true),
        ("+time in the settings", true),
        ("CONFIG SET", false),
        ("ACL SETUSER", false),
    ] {
        assert_eq!(report.contains(advice), is_given, "{advice}: {report}");
    }
}
