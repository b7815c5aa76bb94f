//! Checks a function with `once_per`, and derives its request from its parameters.

use proc_macro2::{Ident, Spacing, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::{Error, Result};

use crate::args::Options;
use crate::item::{Form, Function};
use crate::params::{self, Variable};
use crate::span::generated_at;

pub(super) fn check(options: &Options, function: &Function) -> Result<()> {
    if let Form::Future(future) = &function.form
        && !future.before.is_empty()
    {
        let problem = "with `once_per`, no statement may precede the `async` block, because it could replace a parameter: write an `async fn`";
        return Err(Error::new_spanned(&future.before, problem));
    }

    let variables = params::variables(function);
    for name in &options.ignore {
        if !variables.iter().any(|variable| variable.is(name)) {
            let problem = format!("`{name}` is not a parameter, so it cannot be in `ignore`");
            return Err(Error::new(name.span(), problem));
        }
    }

    match &*pools(options, &variables) {
        [pool] => check_body(options, function, pool),
        _ => Err(Error::new_spanned(
            &options.database,
            "with `once_per`, `database` must mention exactly one parameter or `self`, as in `database = db`, so that the body can be kept from using the pool",
        )),
    }
}

/// Returns the names of the variables that `database` mentions.
fn pools(options: &Options, variables: &[Variable]) -> Vec<Ident> {
    let mentioned = mentions(options.database.to_token_stream());
    let mut pools: Vec<_> = variables
        .iter()
        .filter(|variable| mentioned.iter().any(|name| variable.is(name)))
        .map(|variable| variable.name.unraw())
        .collect();
    // Parameters with `#[cfg]` can share a name.
    pools.dedup();
    pools
}

/// Rejects a body that mentions the pool's variable.
fn check_body(options: &Options, function: &Function, pool: &Ident) -> Result<()> {
    let body = match &function.form {
        Form::Async => &function.body,
        Form::Future(future) => &future.block,
    };
    let mut uses = mentions(body.content());
    uses.retain(|name| name.unraw() == *pool || *pool == "self" && name == "__self");
    // `#[async_trait]` begins the body with `let __self = self;`, and renames each later use.
    let is_renamed = uses.first().is_some_and(|name| name == "__self");
    let Some(first) = uses.get(if is_renamed { 2 } else { 0 }) else {
        return Ok(());
    };
    let tx = options.transaction.to_token_stream();
    let problem = format!(
        "with `once_per`, the body cannot use `{pool}`, because a query on the pool would commit separately: run queries on `{tx}`, also in helpers, and pass anything else as a parameter"
    );
    Err(Error::new(first.span(), problem))
}

/// Returns the identifiers that can be variables, in order.
fn mentions(tokens: TokenStream) -> Vec<Ident> {
    let trees: Vec<_> = tokens.into_iter().collect();
    let mut found = Vec::new();
    for (at, tree) in trees.iter().enumerate() {
        match tree {
            TokenTree::Group(group) => found.extend(mentions(group.stream())),
            TokenTree::Ident(name) if is_variable(&trees[..at], &trees[at + 1..]) => {
                found.push(name.clone());
            }
            _ => {}
        }
    }
    found
}

/// Whether the identifier between these tokens is not a field, a method, a label, a macro or a part of a path.
fn is_variable(before: &[TokenTree], after: &[TokenTree]) -> bool {
    let before: Vec<_> = before.iter().rev().take(2).map(punctuation).collect();
    let after = after.first().and_then(punctuation);
    match (&*before, after) {
        // A range, or the base of a struct.
        ([Some(('.', _)), Some(('.', Spacing::Joint))], _) => true,
        ([Some(('.' | '\'', _)), ..] | [Some((':', _)), Some((':', Spacing::Joint))], _)
        | (_, Some((':', _) | ('!', Spacing::Alone))) => false,
        _ => true,
    }
}

fn punctuation(tree: &TokenTree) -> Option<(char, Spacing)> {
    match tree {
        TokenTree::Punct(punct) => Some((punct.as_char(), punct.spacing())),
        _ => None,
    }
}

/// Generates the statements that declare `__lock_once`, and add the request's parameters to it.
pub(super) fn collect_request(
    options: &Options,
    function: &Function,
    krate: &TokenStream,
) -> TokenStream {
    if options.once_per.is_none() {
        return TokenStream::new();
    }
    let variables = params::variables(function);
    let left_out = [pools(options, &variables), options.ignore.clone()].concat();
    let parts = variables
        .iter()
        .filter(|variable| !left_out.iter().any(|name| variable.is(name)))
        .map(add_parameter);
    quote_spanned! {Span::mixed_site()=>
        let mut __lock_once = <#krate::__private::OncePer as #krate::__private::core::default::Default>::default();
        #(#parts)*
    }
}

fn add_parameter(variable: &Variable) -> TokenStream {
    let Variable { attrs, name } = variable;
    let text = name.to_string();
    let at = generated_at(name.span());
    // Naming the type dereferences `self: Arc<Self>`, which serde supports only with a feature.
    let ty = (name == "self").then(|| quote_spanned!(at=> ::<Self>));
    quote_spanned!(at=> #attrs __lock_once.parameter #ty(#text, &#name);)
}
