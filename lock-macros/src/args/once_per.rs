//! The arguments that go with `once_per`, and their defaults. Its errors replace the general ones, whose advice names
//! arguments that it does not accept.

use std::time::Duration;

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::parse::Parser;
use syn::{Error, Expr, Ident, Result};

use super::conflicts::{has, max_hold_below_ttl};
use super::{Draft, Options, Time, Wait, synonyms};
use crate::groups::without_group;
use crate::key::SerializedKey;

pub(super) const ACCEPTED: [&str; 18] = [
    "once_per",
    "database",
    "transaction",
    "key",
    "keys",
    "ignore",
    "remember",
    "wait",
    "ttl",
    "max_hold",
    "redis",
    "release",
    "isolation",
    "on_error",
    "on_replay",
    "manager",
    "name",
    "crate",
];

const DEFAULT_REMEMBER: Duration = Duration::from_hours(365 * 24);
/// This must exceed the default `ttl`, so that a retry outlasts the lock of a crashed process.
const DEFAULT_WAIT: Duration = Duration::from_secs(5);

/// Whether the attribute has `once_per`. The reader must know that before it reports an earlier argument.
pub(super) fn is_among(arguments: &TokenStream) -> bool {
    let trees: Vec<_> = arguments.clone().into_iter().collect();
    let is_comma = |tree: &TokenTree| matches!(tree, TokenTree::Punct(it) if it.as_char() == ',');
    trees
        .split(is_comma)
        .any(|argument| matches!(argument, [TokenTree::Ident(name), ..] if name == "once_per"))
}

pub(super) fn template(value: &Expr) -> Result<SerializedKey> {
    if !cfg!(feature = "remember") {
        return Err(Error::new_spanned(
            value,
            "`once_per` needs the `remember` feature of lock-runtime: add it in Cargo.toml",
        ));
    }
    SerializedKey::new(value)
}

pub(super) fn ignore(value: Expr, options: &mut Options) -> Result<()> {
    let problem = "`ignore` must be a list of parameters, or of their fields and methods, as in `ignore = [now, self.mailer]`";
    let Expr::Array(list) = value else {
        return Err(Error::new_spanned(value, problem));
    };
    for item in list.elems.into_iter().map(without_group) {
        if matches!(item, Expr::Field(_) | Expr::MethodCall(_)) {
            options.ignored_parts.push(item);
        } else {
            let name = Ident::parse_any.parse2(item.to_token_stream());
            options
                .ignore
                .push(name.map_err(|_| Error::new_spanned(item, problem))?);
        }
    }
    Ok(())
}

/// Returns the error for an argument that is unknown, or that `once_per` does not accept.
pub(super) fn reject(name: &Ident, is_known: bool) -> Error {
    let advice = match &*name.to_string() {
        "idempotency_key" | "request" => {
            "It derives the key from its template, and the request from the parameters. A deployed function must not \
             switch to `once_per`, because retries of its earlier requests would fail or pay twice"
                .to_owned()
        }
        other if let Some(hint) = synonyms::hint(other) && names_only_accepted(hint) => hint.to_owned(),
        _ => format!("It accepts only `{}`", ACCEPTED[1..].join("`, `")),
    };
    let problem = if is_known {
        format!("`once_per` does not accept `{name}`. {advice}")
    } else {
        format!("unknown argument `{name}` beside `once_per`. {advice}")
    };
    Error::new(name.span(), problem)
}

fn names_only_accepted(hint: &str) -> bool {
    let mut quoted = hint.split('`').skip(1).step_by(2);
    quoted.all(|code| ACCEPTED.contains(&code.split(' ').next().unwrap_or(code)))
}

pub(super) fn check(draft: &Draft, seen: &[Ident]) -> Vec<Error> {
    [
        without_transaction(seen),
        same_as_lock_key(draft),
        ignored_placeholder(draft),
        max_hold_below_ttl(draft.ttl.as_ref(), &draft.options),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Rejects an ignored parameter that the template uses whole. `{event.id}` is allowed, because an event's other fields
/// can change between deliveries.
fn ignored_placeholder(draft: &Draft) -> Option<Error> {
    let placeholders = &draft.once_per.as_ref()?.placeholders;
    let mut ignored = draft.options.ignore.iter();
    let name = ignored.find(|name| placeholders.contains(&name.unraw().to_string()))?;
    let problem = format!(
        "`{name}` is in the template of `once_per`, so a retry with another value would be a new request: remove it from the template if it can differ between retries, and otherwise from `ignore`"
    );
    Some(Error::new(name.span(), problem))
}

fn without_transaction(seen: &[Ident]) -> Option<Error> {
    let name = seen.iter().find(|name| *name == "once_per")?;
    let missing = match (has(seen, "database"), has(seen, "transaction")) {
        (true, true) => return None,
        (true, false) => "transaction = tx",
        (false, true) => "database = db",
        (false, false) => "database = db, transaction = tx",
    };
    let problem = format!("`once_per` commits the result with the body's writes: add `{missing}`");
    Some(Error::new(name.span(), problem))
}

fn same_as_lock_key(draft: &Draft) -> Option<Error> {
    let (key, lock_keys) = (&draft.once_per.as_ref()?.displayed, draft.keys.as_ref()?);
    let problem = "`once_per` has the template of a lock key: it must identify one request, as in \"debit:{customer}:{id}\", and a lock key is only for what several requests share, such as an account";
    lock_keys
        .has_template_of(key)
        .then(|| Error::new(key.position(), problem))
}

/// Sets the defaults, which get the template's `position`. The runtime chooses `ttl` and `max_hold`, because they depend
/// on each other and on the manager.
pub(super) fn apply_defaults(options: &mut Options, seen: &[Ident], position: Span) {
    options.once_per = Some(position);
    if !has(seen, "remember") {
        options.remember = Some(Time::Known(DEFAULT_REMEMBER, position));
    }
    if !has(seen, "wait") {
        options.wait = Wait::AtMost(Time::Known(DEFAULT_WAIT, position));
    }
    // A function without `transaction` may hold a lock key, and only Redis knows that.
    let has_lock_key = has(seen, "key") || has(seen, "keys");
    if !has(seen, "redis") && !has_lock_key || options.redis_unused.is_some() {
        options.redis_optional = Some(position);
    }
    if !has(seen, "release") {
        options.background = Some(position);
    }
}
