//! Gives the body its transaction.

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;

use crate::groups::{has_invisible, is_punct};
use crate::span::generated_at;

/// Binds the transaction's connection to `name`, and adapts the body to that. The first statement moves the connection
/// into the body, even if the async block is not `move`.
pub(super) fn bind(name: &Ident, body: &mut Group) -> TokenStream {
    let mixed = Span::mixed_site();
    // A generated `mut` suppresses all lints about the variable, including the one for an unused transaction. Only a
    // body that has `&mut tx` therefore gets it.
    let is_borrowed = first_mut(name, body.stream()) == Some(Mut::Borrow);
    let mutability = is_borrowed.then(|| quote_spanned!(mixed=> mut));
    // Rebuilding an invisible group could change the precedence of its operators.
    if is_borrowed && !has_invisible(&body.stream()) {
        hide_borrows_from_lints(name, body);
    }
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
        [sign, rest @ ..] if is_punct(sign, '&') && starts_with_mut(name, rest) => {
            Some(Mut::Borrow)
        }
        rest if starts_with_mut(name, rest) => Some(Mut::Binding),
        _ => None,
    })
}

fn starts_with_mut(name: &Ident, trees: &[TokenTree]) -> bool {
    matches!(trees, [TokenTree::Ident(word), TokenTree::Ident(next), ..] if word == "mut" && next == name)
}

/// Marks the `&mut` of each `&mut tx` as generated, and returns whether there was one. Otherwise, Clippy would report a
/// needless borrow, because `tx` is already a reference.
fn hide_borrows_from_lints(name: &Ident, group: &mut Group) -> bool {
    let mut trees: Vec<_> = group.stream().into_iter().collect();
    let mut has_borrow = false;
    for at in 0..trees.len() {
        if let TokenTree::Group(inner) = &mut trees[at] {
            has_borrow |= hide_borrows_from_lints(name, inner);
        } else if is_punct(&trees[at], '&') && starts_with_mut(name, &trees[at + 1..]) {
            for tree in &mut trees[at..at + 2] {
                tree.set_span(generated_at(tree.span()));
            }
            has_borrow = true;
        }
    }

    if has_borrow {
        let span = group.span();
        *group = Group::new(group.delimiter(), trees.into_iter().collect());
        group.set_span(span);
    }
    has_borrow
}
