//! Keeps the body of a transaction from querying its pool. It reads tokens, so it cannot see what a helper does.

use proc_macro2::{Group, Ident, TokenStream, TokenTree};
use quote::ToTokens;
use syn::{Error, Expr, Result};

use super::places::{Place, places_in};
use crate::args::Options;
use crate::groups::is_punct;
use crate::item::{Form, Function};
use crate::params;

/// Checks a function without `once_per`, if its `database` is a parameter or a part of one. In an expression such as
/// `POOLS[tenant]` or `pool_of(tenant)`, the parameter is no pool.
pub(super) fn check_plain(options: &Options, function: &Function) -> Result<()> {
    let database = options
        .database
        .as_ref()
        .filter(|_| options.transaction.is_some());
    let Some(root) = database.and_then(root) else {
        return Ok(());
    };
    let variables = params::variables(function);
    match variables.iter().find(|variable| variable.is(root)) {
        Some(variable) => check_queries(options, function, &variable.name),
        None => Ok(()),
    }
}

/// Returns the variable of an expression that only follows fields, references and methods without arguments.
fn root(database: &Expr) -> Option<&Ident> {
    match database {
        Expr::Path(path) => path.path.get_ident(),
        Expr::Field(field) => root(&field.base),
        Expr::Group(inner) => root(&inner.expr),
        Expr::MethodCall(call) if call.args.is_empty() => root(&call.receiver),
        Expr::Paren(inner) => root(&inner.expr),
        Expr::Reference(inner) => root(&inner.expr),
        Expr::Unary(inner) => root(&inner.expr),
        _ => None,
    }
}

/// Rejects a body that mentions the pool, which is in this variable.
pub(super) fn check_queries(
    options: &Options,
    function: &Function,
    variable: &Ident,
) -> Result<()> {
    let pools = places_in(options.database.to_token_stream(), variable);
    for used in uses(function, variable) {
        let Some(pool) = pools.iter().find(|pool| used.is_within(pool)) else {
            continue;
        };
        let may_hold_more = pool.is_whole() && (variable == "self" || !used.is_whole());
        let pool = pool.text(variable);
        let help = if may_hold_more {
            format!(
                "help: if `{pool}` only dereferences to the pool, name the field that holds it, as in `database = {pool}.pool`, which is safe for a deployed function\n"
            )
        } else {
            String::new()
        };
        let tx = options.transaction.to_token_stream();
        let remedy = if options.once_per.is_some() {
            "pass the pool again as another parameter, and list that in `ignore`"
        } else {
            "pass the pool again as another parameter"
        };
        let problem = format!(
            "with `transaction`, the body cannot use `{pool}`, because a query on the pool would commit separately: run queries on `{tx}`, also in helpers\n\
             {help}note: for a deliberate write outside the transaction, {remedy}. Both remedies are safe for a deployed function\n\
             note: if this is another variable or a label of that name, rename it"
        );
        return Err(Error::new(used.variable.span(), problem));
    }
    Ok(())
}

/// Returns the places at which the user's own code mentions the variable.
pub(super) fn uses(function: &Function, variable: &Ident) -> Vec<Place> {
    let body = match &function.form {
        Form::Async => &function.body,
        Form::Future(future) => &future.block,
    };
    places_in(without_generated(body.content()), variable)
}

/// Removes the mentions that other attributes add: `let db = db;` and `let __self = self;` from `#[async_trait]`, the
/// fields of an `#[instrument]` span, and `let _ = &db;` from an earlier lock.
fn without_generated(tokens: TokenStream) -> TokenStream {
    let mut kept = Vec::new();
    for tree in tokens {
        kept.push(match tree {
            TokenTree::Group(group) => {
                Group::new(group.delimiter(), without_generated(group.stream())).into()
            }
            tree => tree,
        });
        if let [.., TokenTree::Ident(name), bang, TokenTree::Group(_)] = &*kept
            && name == "span"
            && is_punct(bang, '!')
        {
            kept.pop();
        }
        if let [
            ..,
            TokenTree::Ident(name),
            equals,
            borrow,
            TokenTree::Ident(_),
            end,
        ] = &*kept
            && name == "_"
            && is_punct(equals, '=')
            && is_punct(borrow, '&')
            && is_punct(end, ';')
        {
            kept.truncate(kept.len() - 2);
        }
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
