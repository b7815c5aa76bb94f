//! Builds the lock manager from the environment variables and the global flags that override them.

use std::env::VarError;
use std::time::Duration;

use lock_runtime::__private::{Purpose, for_lockctl, has_no_redis};
use lock_runtime::{LockManager, LockManagerBuilder};

use crate::exit::{Exit, USAGE};

pub(crate) const DATABASE: &str = "LOCK_DATABASE";

/// Returns whether `LOCK_DATABASE` may contain a password. A plain name such as `locks` is assumed to be another
/// program's setting.
#[cfg(unix)]
pub(crate) fn database_may_be_secret() -> bool {
    let value = std::env::var_os(DATABASE).unwrap_or_default();
    value.to_string_lossy().contains([':', '=', '@'])
}

#[derive(clap::Args)]
#[command(next_help_heading = "Settings")]
pub(crate) struct Settings {
    #[arg(
        long,
        global = true,
        help = "Prefix for every lock key [default: LOCK_PREFIX]"
    )]
    pub(crate) prefix: Option<String>,
    #[arg(long, global = true, value_name = "TIME", value_parser = duration)]
    #[arg(
        help = "The max_ttl shared by all clients of these servers [default: LOCK_MAX_TTL, or 60s]"
    )]
    pub(crate) max_ttl: Option<Duration>,
    #[arg(long, global = true, value_name = "URL")]
    #[arg(
        help = "Database with the idempotency records. Prefer the variable, because other users can see flags [default: LOCK_DATABASE]"
    )]
    pub(crate) database: Option<String>,
}

impl Settings {
    pub(crate) fn manager(&self, purpose: Purpose) -> Result<LockManager, Exit> {
        let mut builder = LockManagerBuilder::from_env()?;
        if let Some(prefix) = &self.prefix {
            builder = builder.prefix(prefix);
        }
        if let Some(max_ttl) = self.max_ttl {
            builder = builder.max_ttl(max_ttl);
        }
        Ok(for_lockctl(builder, purpose).build()?)
    }

    /// Returns the URL from `--database` or `LOCK_DATABASE`, which must be treated as a secret. Quotes and whitespace
    /// around the variable's value are ignored.
    pub(crate) fn database(&self) -> Result<Option<String>, Exit> {
        let url = match std::env::var(DATABASE) {
            _ if self.database.is_some() => return Ok(self.database.clone()),
            Err(VarError::NotUnicode(_)) => {
                return Err(Exit::new(USAGE, "LOCK_DATABASE is not UTF-8"));
            }
            url => url.unwrap_or_default(),
        };
        // Also trim the non-ASCII quotes and spaces that word processors insert.
        let is_non_ascii_symbol = |it: char| !it.is_ascii() && !it.is_alphanumeric();
        let url = url.trim_matches(|it: char| {
            it.is_whitespace() || "\"'`".contains(it) || is_non_ascii_symbol(it)
        });
        Ok((!url.is_empty()).then(|| url.to_owned()))
    }

    pub(crate) fn prefix(&self) -> String {
        let variable = || std::env::var("LOCK_PREFIX").unwrap_or_default();
        self.prefix.clone().unwrap_or_else(variable)
    }
}

/// Fails if `LOCK_NODES` is `none`, because no other process would see what `command` does.
pub(crate) fn require_redis(locks: &LockManager, command: &str) -> Result<(), Exit> {
    if has_no_redis(locks) {
        let message = format!(
            "`{command}` needs Redis, but LOCK_NODES is `none`; set it to the Redis servers of your services"
        );
        return Err(Exit::new(USAGE, message));
    }
    Ok(())
}

pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    // `humantime` reads `M` as months, and can panic if a long input adds up to more than `Duration::MAX`.
    let is_safe = text.len() <= 24 && !text.contains('M');
    let duration = is_safe.then(|| humantime::parse_duration(text).ok());
    duration
        .flatten()
        .ok_or("write a number with the unit d, h, m, s or ms, as in 30s")
}

pub(crate) fn block_on(work: impl Future<Output = Result<(), Exit>>) -> Result<(), Exit> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)
}
