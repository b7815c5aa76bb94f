//! A server with the settings in `deploy/redis` works for the documented user.

use super::text::{read, repository};

#[tokio::test]
async fn a_server_with_the_documented_settings_works() {
    let folder = tempfile::TempDir::with_prefix("lock-tests-").expect("a temporary folder");
    let path = folder.path().to_str().expect("the path is UTF-8");
    let source = repository().join("deploy/redis");
    let settings = read(&source.join("redis.conf"));
    let settings = settings
        .replace("/etc/redis", path)
        .replace("/var/lib/redis", path);
    // The port may be in use on this machine.
    let settings = settings.replace("port 6379", &format!("port 0\nunixsocket {path}/socket"));
    std::fs::write(folder.path().join("redis.conf"), settings).expect("the folder is writable");
    std::fs::copy(source.join("users.acl"), folder.path().join("users.acl"))
        .expect("the folder is writable");
    let program = std::env::var_os("LOCK_REDIS_BIN").unwrap_or_else(|| "redis-server".into());
    let mut server = tokio::process::Command::new(program)
        .arg(folder.path().join("redis.conf"))
        .stdout(std::process::Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("this test needs redis-server: run `scripts/test`, which installs it");
    let node = format!("redis+unix://{path}/socket?user=shop&pass=password");
    let locks = lock_tests::patient_builder().node(node).prefix("shop:");
    let locks = locks.build().expect("the URL is valid");
    lock_tests::ready(&locks).await;
    lock_tests::cycle(&locks, "order:1", std::time::Duration::from_secs(5)).await;
    let report = locks.check().await;
    assert!(report.is_safe(), "{report}");
    server.kill().await.expect("the server runs");
}
