//! Checks how the body uses the variable that has the pool. It reads tokens, so it cannot see what a helper does.

use proc_macro2::{Group, Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{Error, Result};

use super::places::{Place, places};
use crate::args::Args;
use crate::groups::is_punct;
use crate::item::{Form, Function};

pub(super) fn check(args: &Args, function: &Function, variable: &Ident) -> Result<()> {
    let body = match &function.form {
        Form::Async => &function.body,
        Form::Future(future) => &future.block,
    };
    let body = without_rebindings(body.content());
    check_queries(args, &body, variable)?;

    let mut ignored = args.options.ignore.iter();
    if ignored.any(|name| name.unraw() == *variable) || places_in(body, variable).is_empty() {
        return Ok(());
    }
    check_lock_keys(args, variable)
}

/// Rejects a body that mentions the pool itself.
fn check_queries(args: &Args, body: &TokenStream, variable: &Ident) -> Result<()> {
    let pools = places_in(args.options.database.to_token_stream(), variable);
    for used in places_in(body.clone(), variable) {
        let Some(pool) = pools.iter().find(|pool| used.is_within(pool)) else {
            continue;
        };
        let pool = pool.text(variable);
        let tx = args.options.transaction.to_token_stream();
        let note = if used.is_whole_variable() && is_instrumented(body) {
            format!(
                "\nnote: `#[instrument]` records every parameter, so give it `skip({variable})`"
            )
        } else {
            String::new()
        };
        let problem = format!(
            "with `once_per`, the body cannot use `{pool}`, because a query on the pool would commit separately: run queries on `{tx}`, also in helpers{note}"
        );
        return Err(Error::new(used.variable.span(), problem));
    }
    Ok(())
}

/// Rejects an id that a lock key takes from the variable, but the template does not. The variable is not in the request
/// either, so one account would get the result of another.
fn check_lock_keys(args: &Args, variable: &Ident) -> Result<()> {
    let [template, lock_keys @ ..] = args.keys.as_slice() else {
        return Ok(());
    };
    let in_template = places_in(template.values(), variable);
    let is_missing = |used: &Place| {
        let overlaps = |other| used.is_within(other) || other.is_within(used);
        !in_template.iter().any(overlaps)
    };

    for key in lock_keys {
        let missing = places_in(key.values(), variable)
            .into_iter()
            .find(is_missing);
        let Some(missing) = missing else { continue };
        let missing = missing.text(variable);
        let problem = format!(
            "`{missing}` is in a lock key but not in `once_per`, so requests that differ only in it would share one result: add it to the template of `once_per`\n\
             note: if this function is already deployed, keep its template, and write `ignore = [{variable}]`"
        );
        return Err(Error::new(key.position(), problem));
    }
    Ok(())
}

fn places_in(tokens: TokenStream, variable: &Ident) -> Vec<Place> {
    let mut all = places(tokens);
    all.retain(|place| place.is_in(variable));
    all
}

/// Whether `#[tracing::instrument]` has wrapped the body.
fn is_instrumented(body: &TokenStream) -> bool {
    let mut all = places(body.clone()).into_iter();
    all.any(|place| place.variable == "__tracing_attr_span")
}

/// Removes the bindings that `#[async_trait]` adds, such as `let db = db;` and `let __self = self;`.
fn without_rebindings(tokens: TokenStream) -> TokenStream {
    let mut kept = Vec::new();
    for tree in tokens {
        kept.push(match tree {
            TokenTree::Group(group) => {
                Group::new(group.delimiter(), without_rebindings(group.stream())).into()
            }
            tree => tree,
        });
        if let [
            ..,
            TokenTree::Ident(name),
            equals,
            TokenTree::Ident(value),
            end,
        ] = &*kept
            && (name == value || name == "__self" && value == "self")
            && is_punct(equals, '=')
            && is_punct(end, ';')
            && matches!(kept.iter().nth_back(4), Some(TokenTree::Ident(word)) if word == "let" || word == "mut")
        {
            kept.truncate(kept.len() - 4);
        }
    }
    kept.into_iter().collect()
}
