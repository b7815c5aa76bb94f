//! Reads the settings from environment variables.

use std::ffi::OsString;
use std::time::Duration;

use super::LockManagerBuilder;
use super::mistakes;
use super::mistakes::{suspicious_content, trim_wrapping};
use crate::error::ConfigError;

impl LockManagerBuilder {
    /// Creates a builder from the [environment variables](crate::LockManager::from_env).
    ///
    /// Later calls override the corresponding variable, except for [`node`](Self::node), [`nodes`](Self::nodes) and
    /// [`accept`](Self::accept), which add to their lists.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Variable`] if a variable is not UTF-8 or a duration cannot be parsed. Everything else is
    /// validated by [`build`](Self::build), so [`prefix`](Self::prefix) can replace an invalid `LOCK_PREFIX`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use lock_runtime::LockManagerBuilder;
    ///
    /// let locks = LockManagerBuilder::from_env()?.prefix("shop:").build()?;
    /// # Ok::<(), lock_runtime::ConfigError>(())
    /// ```
    pub fn from_env() -> Result<Self, ConfigError> {
        let mut builder = Self::from_variables(std::env::var_os)?;
        builder.holder_label.get_or_insert_with(|| {
            default_label(&hostname::get().unwrap_or_default().to_string_lossy())
        });
        Ok(builder)
    }

    fn from_variables(get: impl Fn(&'static str) -> Option<OsString>) -> Result<Self, ConfigError> {
        let text = |name| {
            let value = get(name).unwrap_or_default().into_string();
            value.map_err(|_| invalid(name, "it is not UTF-8".to_owned()))
        };
        let time =
            |name, read: fn(&str) -> Result<Duration, String>| match trim_wrapping(&text(name)?) {
                "" => Ok(None),
                value => read(value)
                    .map(Some)
                    .map_err(|reason| invalid(name, reason)),
            };

        let nodes = text("LOCK_NODES")?;
        let mut builder = Self::new().nodes(&nodes).accept(&text("LOCK_ACCEPT")?);
        let retired = text("LOCK_RETIRED_KEYS")?;
        if let Some(cause) = suspicious_content(trim_wrapping(&retired)) {
            return Err(invalid("LOCK_RETIRED_KEYS", cause.to_owned()));
        }
        builder = builder.retired_keys(&retired);
        builder.is_from_env = true;
        builder.reads_variables = true;
        builder.nodes_from_env = builder.nodes.len();
        builder.nodes_have_placeholder = mistakes::has_bracketed_variable(&nodes);
        builder.prefix = text("LOCK_PREFIX")?;
        builder.is_prefix_from_env = true;
        builder.holder_label = label(&text("LOCK_HOLDER")?);
        builder.node_timeout = time("LOCK_NODE_TIMEOUT_MS", milliseconds)?;
        builder.max_ttl = time("LOCK_MAX_TTL", duration)?.unwrap_or(builder.max_ttl);
        Ok(builder)
    }

    /// Rejects a suspicious prefix from `LOCK_PREFIX`, and only warns about one that was set in code.
    ///
    /// The prefix is never corrected automatically, because old and new processes would then lock different keys during
    /// a rollout.
    pub(super) fn check_prefix(&self) -> Result<(), ConfigError> {
        let Some(cause) = suspicious_content(&self.prefix) else {
            return Ok(());
        };
        if !self.is_prefix_from_env {
            mistakes::warn("prefix", cause);
            return Ok(());
        }
        // Hide the value if it may include another line of the env file, which could contain a password.
        let literal =
            if self.prefix.contains(['=', '@']) || self.prefix.trim().contains(['\n', '\r']) {
                "…".to_owned()
            } else {
                format!("{:?}", self.prefix)
            };
        let reason = format!(
            "{cause}. This process would not share its locks with the others, so correct the variable. If all your \
             processes already run with this value, keep their keys with `LockManagerBuilder::from_env()?.prefix({literal})`, or with lockctl's --prefix"
        );
        Err(invalid("LOCK_PREFIX", reason))
    }
}

fn invalid(name: &'static str, reason: String) -> ConfigError {
    ConfigError::Variable { name, reason }
}

/// Parses `LOCK_HOLDER`. A suspicious value only causes a warning, because the label does not affect locking.
fn label(value: &str) -> Option<String> {
    let label = trim_wrapping(value);
    if let Some(cause) = suspicious_content(label) {
        mistakes::warn("LOCK_HOLDER", cause);
    }
    (!label.is_empty()).then(|| label.to_owned())
}

/// Builds a valid holder label from any hostname and the process ID.
fn default_label(host: &str) -> String {
    let host: String = host
        .chars()
        .filter(char::is_ascii_graphic)
        .take(100)
        .collect();
    format!("{host} pid {}", std::process::id())
        .trim_start()
        .to_owned()
}

fn milliseconds(value: &str) -> Result<Duration, String> {
    let number = value.parse().map(Duration::from_millis);
    number.or_else(|_| duration(value)).map_err(|_| {
        let cause = suspicious_content(value).unwrap_or("it is not a number of milliseconds");
        format!("{cause}; write only digits, as in 250")
    })
}

fn duration(value: &str) -> Result<Duration, String> {
    /// The maximum input length. Longer input can add up to more than `Duration::MAX`, which can make `humantime`
    /// panic.
    const MAX_LENGTH: usize = 24;
    let cause = if let Some(cause) = suspicious_content(value) {
        cause
    } else if value.bytes().all(|byte| byte.is_ascii_digit()) {
        "it has no unit"
    } else if value
        .split(|c: char| !c.is_alphabetic())
        .any(|unit| unit == "M")
    {
        "the unit M can mean minutes or months"
    } else if value.len() <= MAX_LENGTH
        && let Ok(duration) = humantime::parse_duration(&value.to_ascii_lowercase())
    {
        return Ok(duration);
    } else {
        "it is not a duration"
    };
    Err(format!(
        "{cause}; write a number with the unit d, h, m, s or ms, as in 90s"
    ))
}

#[cfg(test)]
mod tests;
