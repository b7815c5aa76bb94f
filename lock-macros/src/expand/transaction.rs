//! Gives the body its transaction.

use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;

use crate::groups::is_punct;

/// Binds the transaction's connection to `name`. The first statement moves the connection into the body, even if the
/// async block is not `move`.
pub(super) fn binding(name: &Ident, body: TokenStream) -> TokenStream {
    let mixed = Span::mixed_site();
    // A generated `mut` suppresses all lints about the variable, including the one for an unused transaction. Only a
    // body that has `&mut tx` therefore gets it.
    let is_borrowed = first_mut(name, body) == Some(Mut::Borrow);
    let mutability = is_borrowed.then(|| quote_spanned!(mixed=> mut));
    quote_spanned! {mixed=>
        let mut __lock_lent = __lock_connection;
        let #mutability #name = __lock_lent.connection();
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mut {
    /// `&mut tx`.
    Borrow,
    /// `mut tx`, which shadows the transaction for the rest of its block.
    Binding,
}

/// Finds the first `mut` before `name`, apart from the bindings in inner blocks.
fn first_mut(name: &Ident, tokens: TokenStream) -> Option<Mut> {
    let trees: Vec<_> = tokens.into_iter().collect();
    (0..trees.len()).find_map(|at| match &trees[at..] {
        [TokenTree::Group(group), ..] => {
            let is_block = group.delimiter() == Delimiter::Brace;
            first_mut(name, group.stream()).filter(|found| *found == Mut::Borrow || !is_block)
        }
        [TokenTree::Ident(word), TokenTree::Ident(next), ..] if word == "mut" && next == name => {
            let is_borrow = trees[..at].last().is_some_and(|sign| is_punct(sign, '&'));
            Some(if is_borrow { Mut::Borrow } else { Mut::Binding })
        }
        _ => None,
    })
}
