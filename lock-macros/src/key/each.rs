//! Parses and expands an element of `keys` that repeats, as in `for seat in &seats { "seat:{seat}" }`.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::ext::IdentExt;
use syn::{Error, Expr, ExprForLoop, Ident, Pat, Result, Stmt};

use super::template::{Piece, split};
use super::{Key, is_path, string_literal, template};
use crate::params;

const EXAMPLE: &str = "as in `for seat in &seats { \"seat:{seat}\" }`";

/// One key for each item of a collection.
pub(crate) struct Each {
    item: Pat,
    pub(super) items: Expr,
    pub(super) key: Key,
}

impl Each {
    pub(super) fn new(each: ExprForLoop) -> Result<Self> {
        let literal = match &*each.body.stmts {
            [Stmt::Expr(key, None)] => string_literal(key),
            _ => None,
        };
        let Some(literal) = literal else {
            let problem = format!("the body of this loop must be one template, {EXAMPLE}");
            return Err(Error::new_spanned(each.body, problem));
        };
        let key = template(literal.clone(), "compute the value in the loop's iterator")?;

        let names = params::names(&each.pat);
        let is_item = |used: &String| names.iter().any(|name| name.unraw() == used);
        if !matches!(&key, Key::Format(.., used) if used.iter().any(is_item)) {
            let problem = format!(
                "this template does not name the loop's item, so all items would share one key: add a placeholder for it, {EXAMPLE}"
            );
            return Err(Error::new(literal.span(), problem));
        }

        let text = literal.value();
        let is_text =
            |piece: &Piece<'_>| matches!(piece, Piece::Text(text) if !text.trim().is_empty());
        if !split(&text).unwrap_or_default().iter().any(is_text) {
            let problem = format!(
                "this template has no literal text, so a client could name any lock: start it with a word, {EXAMPLE}"
            );
            return Err(Error::new(literal.span(), problem));
        }

        let (item, items) = (*each.pat, *each.expr);
        Ok(Self { item, items, key })
    }

    /// Whether the loop takes the variable `name` by value, as with `name` or `name.into_iter()`.
    pub(super) fn consumes(&self, name: &Ident) -> bool {
        let mut items = &self.items;
        while let Expr::MethodCall(call) = items {
            if is_path(&call.receiver, name) {
                return call.method.to_string().starts_with("into_");
            }
            items = &call.receiver;
        }
        is_path(items, name)
    }

    /// Generates a loop that runs `add` for each item. It ends at the limit, because a client's range can be endless.
    pub(super) fn repeat(&self, add: &TokenStream) -> TokenStream {
        let Self { item, items, .. } = self;
        quote_spanned! {Span::mixed_site()=>
            for #item in #items {
                #add
                if __lock_list.is_too_long() {
                    break;
                }
            }
        }
    }
}
