//! Reauthenticates an open connection when the credentials change.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;
use tokio::time::timeout;

use super::connection::{text, without_password};
use super::credentials::{Feed, with_hint};
use super::server::Server;
use crate::telemetry::{RecentReasons, log, report};
use crate::util::time::Backoff;

/// The backoff after failed authentication. Retrying rarely helps, and each reconnect can cost the server a TLS
/// handshake.
pub(super) struct AuthBackoff(Backoff);

impl AuthBackoff {
    pub(super) fn new() -> Self {
        Self(Backoff::new(
            Duration::from_millis(250),
            Duration::from_secs(2),
        ))
    }

    /// Requests fresh credentials, and waits until they arrive or the backoff elapses.
    pub(super) async fn wait(&mut self, credentials: &mut Feed) {
        credentials.request_refresh();
        let _ = timeout(self.0.next(), credentials.changed()).await;
    }
}

impl Server {
    /// Reauthenticates whenever the credentials change, and never returns. If the server rejects new credentials, the
    /// connection stays authenticated with the previous ones.
    pub(super) async fn keep_logged_in(&self, credentials: &mut Feed) -> &'static str {
        let mut logged = RecentReasons::default();
        loop {
            credentials.changed().await;
            let mut auth_backoff = AuthBackoff::new();
            while let Err(reason) = self.log_in(credentials).await {
                if logged.admit(&reason) {
                    let node = Arc::clone(&self.config.name);
                    report(
                        move || log!(warn, %node, %reason, "lock node refuses the new credentials"),
                    );
                }
                auth_backoff.wait(credentials).await;
            }
        }
    }

    async fn log_in(&self, credentials: &mut Feed) -> Result<(), Arc<str>> {
        let login = credentials
            .login(&self.config.login)
            .await
            .map_err(|error| error.reason)?;
        let mut command = redis::cmd("AUTH");
        command.arg(login.username()).arg(login.password());
        if let Err(error) = self
            .connection
            .send(&command)
            .await
            .and_then(Value::extract_error)
        {
            let reason = without_password(without_password(text(&error), &login), &self.login());
            return Err(match error.code() {
                Some("WRONGPASS") => with_hint(reason, &login),
                _ => reason,
            });
        }
        *self.login() = login;
        Ok(())
    }
}
