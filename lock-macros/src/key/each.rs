//! Parses and expands an element of `keys` that repeats, as in `for seat in &seats { "seat:{seat}" }`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::{Error, Expr, ExprForLoop, Ident, Pat, Result, Stmt};

use super::template::{Piece, split};
use super::{Key, string_literal, template, unfilled};
use crate::groups::words;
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

        unfilled::check(&each.expr)?;

        let (item, items) = (*each.pat, *each.expr);
        Ok(Self { item, items, key })
    }

    /// Whether the loop may take the variable `name`, or a part of it, by value. Only a leading `&` rules that out.
    pub(super) fn may_consume(&self, name: &Ident) -> bool {
        !matches!(self.items, Expr::Reference(_))
            && words(self.items.to_token_stream()).contains(&name.to_string())
    }

    /// Generates a loop that runs `add` for each item. It ends at the limit, because a client's range can be endless.
    pub(super) fn repeat(&self, add: &TokenStream, krate: &TokenStream) -> TokenStream {
        let Self { item, items, .. } = self;
        quote_spanned! {Span::mixed_site()=>
            for #item in #krate::__private::KeyList::iterate(#items) {
                #add
                if __lock_list.is_too_long() {
                    break;
                }
            }
        }
    }
}
