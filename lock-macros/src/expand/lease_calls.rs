//! Rejects calls on the body's lease that its arguments do not support.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use syn::parse::Parser;
use syn::visit::Visit;
use syn::{Block, Error, PatIdent};

use super::places::places_in;
use crate::args::{Args, Options};
use crate::groups::is_punct;
use crate::item::Function;
use crate::key::with_rollout_note;

/// Rejects `lease.fence()` without `fenced`, unless the body has another variable of that name.
pub(super) fn check_fence(options: &Options, function: &Function) -> syn::Result<()> {
    let body = function.body.content();
    let Some(lease) = options.lease.as_ref().filter(|_| !options.may_be_fenced()) else {
        return Ok(());
    };
    match find_call(lease, "fence", body.clone()) {
        Some(method) if !is_shadowed(lease, body) => Err(Error::new(
            method,
            "without a fencing token, `fence` returns `None` to every holder: add `fenced = true`",
        )),
        _ => Ok(()),
    }
}

/// Rejects a `lease.point_of_no_return` call in a function whose arguments do not support an in-doubt marker.
pub(super) fn check_point_of_no_return(args: &Args, function: &Function) -> syn::Result<()> {
    let options = &args.options;
    let problem: &str = match &options.remember {
        None => &with_rollout_note(
            "`point_of_no_return` needs `remember`, which sets how long the in-doubt marker lasts: add `remember = \"24h\"`, and identify the request with `idempotency_key` instead of `key`",
        ),
        Some(_) if !options.finishes_on_cancel() => {
            "after `point_of_no_return`, the body must run to completion: remove `on_cancel = stop`"
        }
        Some(_) if options.redis_optional.is_some() || args.keys.has_multiple() => {
            &with_rollout_note(
                "`point_of_no_return` does not work with `redis = optional` or several keys: use only `idempotency_key`, and `database` without `transaction`",
            )
        }
        Some(_) => return Ok(()),
    };
    let call = options
        .lease
        .as_ref()
        .and_then(|lease| find_call(lease, "point_of_no_return", function.body.block().stream()));
    call.map_or(Ok(()), |method| Err(syn::Error::new(method, problem)))
}

/// Finds `lease.method` at any depth, including the arguments of a macro. A field such as `self.lease` does not count.
fn find_call(lease: &Ident, method: &str, tokens: TokenStream) -> Option<Span> {
    let places = places_in(tokens, lease);
    places.iter().find_map(|place| place.first_member(method))
}

/// Whether a pattern in the body may bind this name.
fn is_shadowed(name: &Ident, body: TokenStream) -> bool {
    struct Search<'a>(&'a Ident, bool);

    impl Visit<'_> for Search<'_> {
        fn visit_pat_ident(&mut self, pattern: &PatIdent) {
            self.1 |= pattern.ident == *self.0;
            syn::visit::visit_pat_ident(self, pattern);
        }

        fn visit_token_stream(&mut self, tokens: &TokenStream) {
            self.1 |= is_used_whole(self.0, tokens.clone());
        }
    }

    let mut search = Search(name, false);
    for statement in Block::parse_within.parse2(body).unwrap_or_default() {
        search.visit_stmt(&statement);
    }
    search.1
}

/// Whether the name appears without a following dot. In a macro such as `select!`, that can be a pattern.
fn is_used_whole(name: &Ident, tokens: TokenStream) -> bool {
    let mut trees = tokens.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let is_found = match tree {
            TokenTree::Group(group) => is_used_whole(name, group.stream()),
            TokenTree::Ident(found) => {
                found == *name && !trees.peek().is_some_and(|next| is_punct(next, '.'))
            }
            _ => false,
        };
        if is_found {
            return true;
        }
    }
    false
}
