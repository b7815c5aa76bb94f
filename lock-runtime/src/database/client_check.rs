//! Makes PostgreSQL end a body's statement once its connection is closed.
//!
//! A driver closes a connection that does not respond, and the pool replaces it. A server process that is waiting for a
//! lock does not notice that by default, so each replacement would occupy one more of the server's connections.
//!
//! Some servers reject the setting, such as PostgreSQL before version 14 or on Windows. A condition in SQL would take the
//! body's snapshot and need further privileges, so the process sends the setting until a server has rejected it.
//!
//! A cancelled call keeps its connection for up to 10 s, and the server checks every second. After one rejection, the
//! process omits the setting for all of its databases. These limits remain:
//!
//! - A machine that vanishes does not close its connections, so its statements keep waiting, and each that later gets
//!   its row lock can keep it for one `ttl`. The library sets no TCP keepalives, because short ones abort healthy
//!   payments during a brief network outage.
//! - With `log_lock_waits`, PostgreSQL logs a waiting statement every second instead of once.
//! - While `lock_claims_v1` itself is locked, each read by `lockctl` that times out leaves one connection waiting.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::DatabaseError;
use crate::telemetry::log;

/// The last statement of each script that begins a body's transaction.
macro_rules! check_client {
    () => {
        "; SET LOCAL client_connection_check_interval = '1s'"
    };
}
pub(super) use check_client;

/// `undefined_object`, `invalid_parameter_value`, `feature_not_supported` and `insufficient_privilege`.
const REJECTION_CODES: [&str; 4] = ["42704", "22023", "0A000", "42501"];

/// Whether one of this process's databases has rejected the setting.
static IS_OFF: AtomicBool = AtomicBool::new(false);

/// Tracks whether a call's server accepts the setting.
#[derive(Debug, Default)]
pub(super) struct ClientCheck {
    /// The error of a script that may have failed because of the setting.
    rejection: OnceLock<DatabaseError>,
}

impl ClientCheck {
    /// Whether the call should be repeated without the setting.
    pub(super) fn may_be_rejected(&self) -> bool {
        self.rejection.get().is_some()
    }

    /// Sends a script that ends with [`check_client`], and leaves that statement out after a rejection.
    ///
    /// The error codes have other causes too, so a rejection counts for other calls only once the script has succeeded
    /// without the setting.
    pub(super) async fn run<F: Future<Output = Result<(), DatabaseError>>>(
        &self,
        script: &'static str,
        send: impl FnOnce(&'static str) -> F,
    ) -> Result<(), DatabaseError> {
        let without_setting = script.strip_suffix(check_client!()).unwrap_or(script);
        if IS_OFF.load(Ordering::Relaxed) {
            return send(without_setting).await;
        }

        if let Some(rejection) = self.rejection.get() {
            send(without_setting).await?;
            if !may_come_from_standby(rejection) {
                turn_off(rejection);
            }
            return Ok(());
        }

        send(script).await.inspect_err(|error| {
            if is_rejection(error) {
                self.rejection.get_or_init(|| error.clone());
            }
        })
    }
}

fn is_rejection(error: &DatabaseError) -> bool {
    let code = error.code.as_deref();
    code.is_some_and(|code| REJECTION_CODES.contains(&code))
}

/// A standby rejects `SERIALIZABLE` with one of the same codes. After a failover, the second attempt can succeed only
/// because its connection leads to the new primary.
fn may_come_from_standby(error: &DatabaseError) -> bool {
    error.code.as_deref() == Some("0A000")
        && !error.message.contains("client_connection_check_interval")
}

fn turn_off(error: &DatabaseError) {
    if !IS_OFF.swap(true, Ordering::Relaxed) {
        log!(warn,
            %error,
            "the database rejects client_connection_check_interval, so cancelled calls can use up its connections while a table or row is locked; set statement_timeout below 10 s, and lock_timeout too"
        );
    }
}
