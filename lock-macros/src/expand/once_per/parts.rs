//! Checks the other parts of the parameter that holds the pool. That parameter is not compared, so one account or amount
//! in it would get the result of another.

use proc_macro2::Ident;
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::{Error, Result};

use crate::args::{Args, Options};
use crate::expand::places::{Place, places_in};
use crate::expand::pool;
use crate::item::Function;

/// Rejects a body that uses a part of the variable that is neither in the template nor in `ignore`.
pub(super) fn check(args: &Args, function: &Function, variable: &Ident) -> Result<()> {
    let options = &args.options;
    let ignored = ignored_parts(options, variable)?;
    let mut used = pool::uses(function, variable);
    let [template, lock_keys @ ..] = args.keys.as_slice() else {
        return Ok(());
    };
    if used.is_empty() || options.ignore.iter().any(|name| name.unraw() == *variable) {
        return Ok(());
    }

    let mut entries: Vec<_> = options.ignore.iter().map(Ident::to_string).collect();
    entries.extend(ignored.iter().map(|part| part.text(variable)));
    let mut known = places_in(template.values(), variable);
    known.extend(ignored);
    // An ignored method may depend on the id in a lock key.
    let in_keys = lock_keys
        .iter()
        .flat_map(|key| places_in(key.values(), variable));
    used.extend(in_keys.filter(|id| !known.iter().any(|other| other.is_within(id))));
    used.retain(|part| !known.iter().any(|other| part.is_within(other)));
    let Some(first) = used.first() else {
        return Ok(());
    };

    known.extend(places_in(options.database.to_token_stream(), variable));
    let parts: Vec<_> = used.iter().map(|part| part.apart_from(&known)).collect();
    let problem = explain(&parts, variable, entries, options);
    Err(Error::new(first.variable.span(), problem))
}

fn ignored_parts(options: &Options, variable: &Ident) -> Result<Vec<Place>> {
    let read = |part: &syn::Expr| {
        let place = places_in(part.to_token_stream(), variable)
            .into_iter()
            .next();
        place.ok_or_else(|| {
            let problem = format!(
                "`ignore` takes fields and methods only of `{variable}`, which holds the pool: ignore the whole parameter, or give the field `#[serde(skip)]`\n\
                 note: in a deployed function, either change makes retries of earlier requests get `Conflict`\n\
                 note: if the parameter identifies the caller, its id belongs in the template, or two customers can share a result"
            );
            Error::new_spanned(part, problem)
        })
    };
    options.ignored_parts.iter().map(read).collect()
}

/// `entries` is the content of `ignore` so far.
fn explain(
    parts: &[Place],
    variable: &Ident,
    mut entries: Vec<String>,
    options: &Options,
) -> String {
    let known = entries.len();
    for text in parts.iter().map(|part| part.text(variable)) {
        if !entries.contains(&text) {
            entries.push(text);
        }
    }
    let tx = options.transaction.to_token_stream();
    let of_methods = if parts.iter().any(Place::is_method) {
        "help: the macro cannot see which fields a method reads. A method is safe to ignore if each field that it reads is in the template, or the same for all requests\n"
    } else {
        ""
    };
    format!(
        "`{variable}` holds the pool and is not compared, so requests that differ only in `{}` would share one result\n\
         {of_methods}\
         help: name an id, such as a tenant, in the template of `once_per`, and pass an amount as a parameter\n\
         help: list what is the same for all requests, such as a client or a setting: `ignore = [{}]`. Listing all of `{variable}` turns this check off\n\
         note: a helper or a repository must run its queries on `{tx}`, because a query on the pool commits even if the call fails\n\
         note: only `ignore` is safe for a deployed function, because another template makes a retry pay again, and another parameter gives it `Conflict`. To add a missing id, see docs/operations/rollouts.md",
        entries[known..].join("` or `"),
        entries.join(", ")
    )
}
