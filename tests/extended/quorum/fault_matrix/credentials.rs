//! The login of the tested managers. Its password must not appear in errors or logs.

use crate::quorum::fault_matrix::fault::TTL;
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, RedisServer, eventually_async, logs};

pub(crate) const USER: &str = "locks";

/// It contains characters that a URL has to escape.
pub(crate) const PASSWORD: &str = "pa55:w0rd@of/the-locks";
pub(crate) const PASSWORD_IN_URL: &str = "pa55%3Aw0rd%40of%2Fthe-locks";

/// Fails if the text contains a part of the password.
#[track_caller]
pub(crate) fn assert_no_password(text: &str) {
    for part in ["pa55", "w0rd", "the-locks"] {
        let line = text.lines().find(|line| line.contains(part));
        assert_eq!(line, None, "the text contains {part:?} of the password");
    }
}

/// A server without `AUTH` quotes the unknown command in its error, and with it the password.
#[tokio::test]
async fn the_password_stays_hidden_if_the_server_quotes_it() {
    logs::capture();
    let server = RedisServer::options().without("AUTH").start();
    let url = format!("redis://{USER}:{PASSWORD_IN_URL}@{}", server.name());
    let locks = LockManager::builder()
        .prefix("")
        .node(url)
        .build()
        .expect("invalid URL");
    eventually_async(DEADLINE, "the error names AUTH", || async {
        let acquired = locks.lock("k").ttl(TTL).acquire().await;
        let error = acquired.expect_err("the login succeeded");
        assert_no_password(&format!("{error} {error:?} {}", logs::captured()));
        // Redis 6.2 uses other quotation marks.
        let text = error.to_string().replace('`', "'");
        if text.contains("ERR unknown command 'AUTH'") {
            Ok(())
        } else {
            Err(error.to_string())
        }
    })
    .await;
}
