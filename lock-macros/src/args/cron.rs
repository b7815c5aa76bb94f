//! Parses `cron`, `zone` and `catch_up`. Literals are validated at compile time, by the same rules as in the runtime.

use std::time::Duration;

use syn::{Error, Expr, Result};

use super::Time;
use super::values::{string, time};

pub(super) fn schedule(value: Expr) -> Result<Expr> {
    if !cfg!(feature = "cron") {
        let problem = "`cron` needs the `cron` feature of lock-runtime: add it in Cargo.toml";
        return Err(Error::new_spanned(value, problem));
    }
    #[cfg(feature = "cron")]
    if let Some(problem) = string(&value).and_then(|text| literal_error(&text.value())) {
        return Err(Error::new_spanned(value, problem));
    }
    text_or_expression(
        value,
        "`cron` must be a string or a `Cron`, as in `cron = \"0 3 * * *\"`",
    )
}

#[cfg(feature = "cron")]
fn literal_error(text: &str) -> Option<String> {
    if crate::duration::parse(text).is_ok() {
        return Some(format!("{text:?} is a period: write `every = {text:?}`"));
    }
    let reason = lock_cron::read(text).err()?;
    Some(format!("invalid cron expression: {reason}"))
}

/// Returns the message for a cron expression in `every`.
pub(super) fn not_a_period(text: &str) -> String {
    #[cfg(feature = "cron")]
    if let Err(reason) = lock_cron::read(text) {
        return format!(
            "`every` takes a period, and `cron` would reject this expression too: {reason}"
        );
    }
    format!("`every` takes a period, and this is a cron expression: write `cron = {text:?}`")
}

pub(super) fn zone(value: Expr) -> Result<Expr> {
    #[cfg(feature = "cron")]
    if let Some(name) = string(&value)
        && lock_cron::zone(&name.value()).is_err()
    {
        let problem = "unknown time zone: use an IANA name, as in `zone = \"Europe/Berlin\"`";
        return Err(Error::new_spanned(value, problem));
    }
    text_or_expression(
        value,
        "`zone` must be a string, as in `zone = \"Europe/Berlin\"`",
    )
}

pub(super) fn catch_up(value: Expr) -> Result<Time> {
    match time("catch_up", value)? {
        Time::Known(known, span) if known < Duration::from_secs(1) => Err(Error::new(
            span,
            "`catch_up` must be at least 1s, because no run begins exactly at its due time",
        )),
        time => Ok(time),
    }
}

fn text_or_expression(value: Expr, problem: &str) -> Result<Expr> {
    match value {
        Expr::Lit(_) if string(&value).is_none() => Err(Error::new_spanned(value, problem)),
        value => Ok(value),
    }
}
