//! Checks a function with `once_per`, and derives its request and its `on_cancel` from its parameters.

mod borrows;
mod parts;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::{Error, Result};

use super::places::places;
use super::pool;
use crate::args::{Args, OnCancel, Options};
use crate::item::{Form, Function};
use crate::params::{self, Variable};
use crate::span::generated_at;

use self::borrows::borrows;

/// Sets `on_cancel = stop` for a body that borrows, which cannot outlive its caller. It can stop at any point, because
/// its work is one transaction.
pub(super) fn stop_if_borrowing(mut args: Args, function: &Function) -> Args {
    if args.options.once_per.is_some() && borrows(function, &args.keys) {
        args.options.on_cancel = Some(OnCancel::Stop);
    }
    args
}

pub(super) fn check(args: &Args, function: &Function) -> Result<()> {
    let options = &args.options;
    if let Form::Future(future) = &function.form
        && !future.before.is_empty()
    {
        let problem = "with `once_per`, no statement may precede the `async` block, because it could replace a parameter: write an `async fn`";
        return Err(Error::new_spanned(&future.before, problem));
    }

    if let Some(name) = params::hidden_variable(function) {
        let problem = format!(
            "another attribute hides `{name}` from `once_per`, so requests that differ only in it would share one result: put `#[distributed_lock]` first, above attributes such as `#[instrument]`\n\
             note: if this function is already deployed, retries of its earlier requests then get `Conflict`"
        );
        return Err(Error::new(name.span(), problem));
    }

    let variables = params::variables(function);
    for name in &options.ignore {
        if !variables.iter().any(|variable| variable.is(name)) {
            let problem = format!("`{name}` is not a parameter, so it cannot be in `ignore`");
            return Err(Error::new(name.span(), problem));
        }
    }

    match &*pools(options, &variables) {
        [variable] => {
            pool::check_queries(options, function, variable)?;
            parts::check(args, function, variable)
        }
        _ => Err(Error::new_spanned(
            &options.database,
            "with `once_per`, `database` must mention exactly one parameter or `self`, as in `database = db`, so that the body can be kept from using the pool",
        )),
    }
}

/// Returns the names of the variables that `database` mentions.
fn pools(options: &Options, variables: &[Variable]) -> Vec<Ident> {
    let mentioned = places(options.database.to_token_stream());
    let mut pools: Vec<_> = variables
        .iter()
        .filter(|variable| mentioned.iter().any(|place| place.is_in(&variable.name)))
        .map(|variable| variable.name.unraw())
        .collect();
    // Parameters with `#[cfg]` can share a name.
    pools.dedup();
    pools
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
