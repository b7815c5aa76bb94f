//! Parses and validates the values of individual arguments.

use std::time::Duration;

use proc_macro2::Span;
use quote::ToTokens;
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprContinue, ExprLit, Ident, Lit, LitStr, Path, Result, UnOp};

use super::{OnBusy, OnCancel, OnLost, Time, Wait};
use crate::duration;

/// The shortest usable `ttl`. The runtime subtracts 1% plus 2 ms for clock drift, so a shorter lease would never be
/// valid.
const MIN_TTL: Duration = Duration::from_millis(3);

const MIN_PERIOD: Duration = Duration::from_millis(100);

pub(super) fn time(argument: &str, value: Expr) -> Result<Time> {
    if let Some(text) = string(&value) {
        return match duration::parse(&text.value()) {
            Ok(known) => Ok(Time::Known(known, text.span())),
            Err(problem) => Err(Error::new(text.span(), problem)),
        };
    }
    if let Some(text) = unquoted_duration(&value) {
        let problem = format!("`{text}` needs quotes: `{argument} = \"{text}\"`");
        return Err(Error::new_spanned(value, problem));
    }
    let problem = match &value {
        number if is_number(number) => match digits(number) {
            Some(digits) => {
                format!("`{digits}` has no unit: write `{argument} = \"{digits}s\"` for seconds")
            }
            None => format!("`{argument}` is a number without a unit"),
        },
        Expr::Lit(_) => format!("`{argument}` is not a duration"),
        _ => return Ok(Time::Expr(Box::new(value))),
    };
    Err(Error::new_spanned(
        value,
        format!(
            "{problem}; {}, or an expression of type `Duration`",
            duration::SYNTAX_HINT
        ),
    ))
}

/// Returns the text of a duration that was written without quotes, such as `8s`.
fn unquoted_duration(value: &Expr) -> Option<String> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Int(number),
            ..
        }) => Some(number.to_string()).filter(|text| duration::parse(text).is_ok()),
        _ => None,
    }
}

/// Returns the digits of a nonzero integer literal without a suffix, for an error message that suggests a unit.
fn digits(value: &Expr) -> Option<&str> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Int(number),
            ..
        }) if number.suffix().is_empty() && number.base10_digits() != "0" => {
            Some(number.base10_digits())
        }
        _ => None,
    }
}

fn is_number(value: &Expr) -> bool {
    match value {
        Expr::Lit(literal) => matches!(literal.lit, Lit::Int(_) | Lit::Float(_)),
        Expr::Unary(unary) => matches!(unary.op, UnOp::Neg(_)) && is_number(&unary.expr),
        _ => false,
    }
}

pub(super) fn ttl(value: Expr) -> Result<Time> {
    match time("ttl", value)? {
        Time::Known(Duration::ZERO, span) => Err(Error::new(
            span,
            format!("`ttl` must not be zero; {}", duration::SYNTAX_HINT),
        )),
        Time::Known(known, span) if known < MIN_TTL => Err(Error::new(
            span,
            format!(
                "a `ttl` of {known:?} is too short: it must be at least {MIN_TTL:?}, and should be seconds, as in \"8s\""
            ),
        )),
        time => Ok(time),
    }
}

pub(super) fn every(value: Expr) -> Result<Time> {
    if let Some(text) = string(&value).map(LitStr::value)
        && text.contains(['*', '@'])
    {
        return Err(Error::new_spanned(value, super::cron::not_a_period(&text)));
    }
    match time("every", value)? {
        Time::Known(known, span) if known < MIN_PERIOD => Err(Error::new(
            span,
            format!("`every` must be at least {MIN_PERIOD:?}"),
        )),
        time => Ok(time),
    }
}

pub(super) fn tick(value: Expr) -> Result<Expr> {
    match value {
        Expr::Lit(literal) => Err(Error::new_spanned(
            literal,
            "`tick` must be the time at which the job is due, or another number that grows, as in `tick = due`; for a fixed \
             period, use `every = \"5m\"`",
        )),
        value => Ok(value),
    }
}

pub(super) fn permits(value: Expr) -> Result<Expr> {
    let is_valid = match &value {
        Expr::Lit(ExprLit {
            lit: Lit::Int(number),
            ..
        }) => matches!(number.base10_parse::<u16>(), Ok(1..=1024)),
        Expr::Lit(_) => false,
        other => !is_number(other),
    };
    if is_valid {
        return Ok(value);
    }
    Err(Error::new_spanned(
        value,
        "`permits` must be a whole number from 1 to 1024, or an expression, as in `permits = 3`",
    ))
}

pub(super) fn remember(value: Expr) -> Result<Time> {
    const MAX_DURATION: Duration = Duration::from_hours(366 * 24);
    if !cfg!(feature = "remember") {
        return Err(Error::new_spanned(
            value,
            "`remember` needs the `remember` feature of lock-runtime: add it in Cargo.toml",
        ));
    }
    match time("remember", value)? {
        Time::Known(known, span) if !(MIN_PERIOD..=MAX_DURATION).contains(&known) => {
            Err(Error::new(
                span,
                format!("`remember` must be at least {MIN_PERIOD:?} and at most a year"),
            ))
        }
        time => Ok(time),
    }
}

pub(super) fn request(value: Expr) -> Result<Expr> {
    match value {
        Expr::Lit(literal) => Err(Error::new_spanned(
            literal,
            "`request` is not a template, and a literal is the same for all calls: name the client's idempotency key and the other parameters, as in `request = &(&customer, &request_id, &order)`",
        )),
        value => Ok(value),
    }
}

pub(super) fn wait(value: Expr) -> Result<Wait> {
    if is_word(&value, "forever") {
        return Ok(Wait::Forever(value.span()));
    }
    check_quotes("wait", &value, &["forever"])?;
    let tokens = value.clone();
    match time("wait", value) {
        Ok(limit) => Ok(Wait::AtMost(limit)),
        Err(problem) => Err(Error::new_spanned(
            tokens,
            format!("{problem}, or the word `forever`"),
        )),
    }
}

pub(super) fn on_busy(value: Expr) -> Result<OnBusy> {
    check_quotes("on_busy", &value, &["skip", "error"])?;
    Ok(match value {
        value if is_word(&value, "error") => OnBusy::Error,
        value if is_word(&value, "skip") => OnBusy::Skip,
        Expr::Closure(_) => OnBusy::Closure(value),
        value => OnBusy::Value(value),
    })
}

pub(super) fn on_error(value: Expr) -> Result<Expr> {
    match value {
        Expr::Lit(literal) => Err(Error::new_spanned(
            literal,
            "`on_error` must be a closure that turns the error into the return value, as in `on_error = |error| Err(error.into())`",
        )),
        value => Ok(value),
    }
}

pub(super) fn on_lost(value: &Expr) -> Result<OnLost> {
    check_quotes("on_lost", value, &["cancel", "continue"])?;
    match value {
        value if is_word(value, "cancel") => Ok(OnLost::Cancel),
        Expr::Continue(ExprContinue { label: None, .. }) => Ok(OnLost::Continue(value.span())),
        value => Err(Error::new_spanned(
            value,
            "`on_lost` must be `cancel`, which stops the body when its lock is lost, or `continue`, which does not",
        )),
    }
}

/// Parses `release`. Returns the value's span for `background`, and `None` for `confirmed`.
pub(super) fn release(value: &Expr) -> Result<Option<Span>> {
    check_quotes("release", value, &["confirmed", "background"])?;
    match value {
        value if is_word(value, "confirmed") => Ok(None),
        value if is_word(value, "background") => Ok(Some(value.span())),
        value => Err(Error::new_spanned(
            value,
            "`release` must be `confirmed`, which waits for the servers, or `background`",
        )),
    }
}

pub(super) fn on_cancel(value: &Expr) -> Result<OnCancel> {
    check_quotes("on_cancel", value, &["stop", "finish"])?;
    match value {
        value if is_word(value, "stop") => Ok(OnCancel::Stop),
        value if is_word(value, "finish") => Ok(OnCancel::Finish),
        value => Err(Error::new_spanned(
            value,
            "`on_cancel` must be `stop`, which drops the body with its caller, or `finish`, which runs it to completion",
        )),
    }
}

pub(super) fn flag(argument: &str, value: Expr) -> Result<Expr> {
    check_quotes(argument, &value, &["true", "false"])?;
    match value {
        Expr::Lit(literal) if !matches!(literal.lit, Lit::Bool(_)) => Err(Error::new_spanned(
            literal,
            format!("`{argument}` must be `true`, `false` or an expression of type `bool`"),
        )),
        value => Ok(value),
    }
}

pub(super) fn is_true(value: &Expr) -> bool {
    matches!(value, Expr::Lit(ExprLit { lit: Lit::Bool(flag), .. }) if flag.value)
}

pub(super) fn is_false(value: &Expr) -> bool {
    matches!(value, Expr::Lit(ExprLit { lit: Lit::Bool(flag), .. }) if !flag.value)
}

pub(super) fn lease(value: Expr) -> Result<Ident> {
    if let Some(text) = string(&value)
        && let Ok(name) = text.parse::<Ident>()
    {
        return Err(quotes_error("lease", text.span(), &name));
    }
    if string(&value).is_some() {
        let problem =
            "`lease` must be a name, as in `lease = lease`; to set the lock's expiry, use `ttl`";
        return Err(Error::new_spanned(value, problem));
    }
    // Parsing as an `Ident` also rejects keywords, such as `self`.
    syn::parse2(value.to_token_stream()).map_err(|_| {
        Error::new_spanned(
            value,
            "`lease` must be a name, which the body uses for its lease, as in `lease = lease`",
        )
    })
}

pub(super) fn manager(value: Expr) -> Result<Expr> {
    match value {
        Expr::Lit(literal) => Err(Error::new_spanned(
            literal,
            "`manager` must be an expression for a `LockManager`, without quotes, as in `manager = self.locks`",
        )),
        value => Ok(value),
    }
}

pub(super) fn name(value: Expr) -> Result<LitStr> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Str(name),
            ..
        }) if !name.value().trim().is_empty() => Ok(name),
        value => Err(Error::new_spanned(
            value,
            "`name` must be a string literal that is not empty, as in `name = \"billing::pay\"`",
        )),
    }
}

pub(super) fn krate(value: Expr) -> Result<Path> {
    if let Some(text) = string(&value)
        && let Ok(path) = text.parse::<Path>()
    {
        let path = path.to_token_stream().to_string().replace(' ', "");
        return Err(quotes_error("crate", text.span(), &path));
    }
    match value {
        Expr::Path(path) if path.qself.is_none() => Ok(path.path),
        value => Err(Error::new_spanned(
            value,
            "`crate` must be the path of the runtime, as in `crate = my_app::lock_runtime`",
        )),
    }
}

pub(super) fn is_word(value: &Expr, word: &str) -> bool {
    matches!(value, Expr::Path(path) if path.path.is_ident(word))
}

pub(super) fn string(value: &Expr) -> Option<&LitStr> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Str(text),
            ..
        }) => Some(text),
        _ => None,
    }
}

/// Returns an error if the value is one of `words` in quotes.
pub(super) fn check_quotes(argument: &str, value: &Expr, words: &[&str]) -> Result<()> {
    let Some(text) = string(value) else {
        return Ok(());
    };
    match words.iter().find(|word| text.value() == **word) {
        Some(word) => Err(quotes_error(argument, text.span(), word)),
        None => Ok(()),
    }
}

pub(super) fn quotes_error(argument: &str, at: Span, word: &impl std::fmt::Display) -> Error {
    Error::new(at, format!("remove the quotes: `{argument} = {word}`"))
}
