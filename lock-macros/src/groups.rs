//! Replaces invisible (`Delimiter::None`) groups with parentheses, to preserve operator precedence.
//!
//! `macro_rules!` wraps fragments in invisible groups, but the compiler ignores these groups in the output of a
//! procedural macro. With `$sum` bound to `1 + 2`, `$sum * 2` would therefore become `1 + 2 * 2`. Only tokens that the
//! attribute parses and rebuilds have this problem.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{Expr, Ident};

use crate::span::generated_at;

/// Parenthesizes each invisible group whose meaning an adjacent operator could change.
pub(crate) fn with_visible_groups(tokens: TokenStream) -> TokenStream {
    if !has_invisible(&tokens) {
        return tokens;
    }
    let mut rebuilt = TokenStream::new();
    let mut before: [Option<TokenTree>; 2] = [None, None];
    let mut trees = tokens.into_iter().peekable();
    while let Some(tree) = trees.next() {
        let visible = match &tree {
            TokenTree::Group(group) if !is_macro_input(group, &before) => {
                let is_element = is_element_end(before[1].as_ref()) && is_element_end(trees.peek());
                visible_group(group, is_element, trees.peek())
            }
            tree => tree.clone(),
        };
        rebuilt.extend([visible]);
        before.rotate_left(1);
        before[1] = Some(tree);
    }
    rebuilt
}

/// Applies [`with_visible_groups`] to an item, except for its body, which is kept as raw tokens.
pub(crate) fn with_visible_groups_before_body(item: &TokenStream) -> TokenStream {
    let mut trees: Vec<TokenTree> = item.clone().into_iter().collect();
    let last = trees.pop();
    let mut rebuilt = with_visible_groups(trees.into_iter().collect());
    match last {
        // A trailing invisible group wraps either the whole item or its body, so unwrap it.
        Some(TokenTree::Group(group)) if group.delimiter() == Delimiter::None => {
            rebuilt.extend(with_visible_groups_before_body(&group.stream()));
        }
        last => rebuilt.extend(last),
    }
    rebuilt
}

/// Unwraps the invisible groups that `macro_rules!` puts around an expression.
pub(crate) fn without_group(value: Expr) -> Expr {
    match value {
        Expr::Group(group) => without_group(*group.expr),
        value => value,
    }
}

pub(crate) fn has_invisible(tokens: &TokenStream) -> bool {
    tokens.clone().into_iter().any(|tree| match tree {
        TokenTree::Group(group) => {
            group.delimiter() == Delimiter::None || has_invisible(&group.stream())
        }
        _ => false,
    })
}

/// Whether `group` holds the arguments of a macro call, which must stay unchanged.
fn is_macro_input(group: &Group, before: &[Option<TokenTree>; 2]) -> bool {
    let [Some(name @ TokenTree::Ident(_)), Some(bang)] = before else {
        return false;
    };
    group.delimiter() != Delimiter::None
        && is_punct(bang, '!')
        // `return !(…)` is not a macro: `Ident` does not parse keywords.
        && syn::parse2::<Ident>(name.clone().into()).is_ok()
}

/// Whether a neighbouring token delimits a list element: a comma, a semicolon, or either end of the stream.
fn is_element_end(neighbour: Option<&TokenTree>) -> bool {
    neighbour.is_none_or(|tree| is_punct(tree, ',') || is_punct(tree, ';'))
}

fn visible_group(group: &Group, is_element: bool, next: Option<&TokenTree>) -> TokenTree {
    let content = with_visible_groups(group.stream());
    let needs_parentheses =
        group.delimiter() == Delimiter::None && !is_element && changes_meaning(&content, next);
    let (delimiter, span) = if needs_parentheses {
        (Delimiter::Parenthesis, generated_at(group.span()))
    } else {
        (group.delimiter(), group.span())
    };
    let mut rebuilt = Group::new(delimiter, content);
    rebuilt.set_span(span);
    rebuilt.into()
}

/// Whether the content would no longer be one operand or one type without its group.
fn changes_meaning(content: &TokenStream, next: Option<&TokenTree>) -> bool {
    let mut trees = content.clone().into_iter();
    if let Some(TokenTree::Ident(word)) = trees.next()
        && (word == "dyn" || word == "impl")
    {
        return trees.any(|tree| is_punct(&tree, '+'));
    }
    match syn::parse2(content.clone()) {
        Ok(Expr::Assign(_) | Expr::Binary(_) | Expr::Cast(_) | Expr::Range(_)) => true,
        // A following field access, call, index or `?` would bind to the last operand instead of the whole expression.
        Ok(Expr::Closure(_) | Expr::Reference(_) | Expr::Unary(_)) => next.is_some_and(|next| {
            let is_call_or_index = |group: &Group| group.delimiter() != Delimiter::Brace;
            is_punct(next, '.')
                || is_punct(next, '?')
                || matches!(next, TokenTree::Group(group) if is_call_or_index(group))
        }),
        _ => false,
    }
}

pub(crate) fn is_punct(tree: &TokenTree, character: char) -> bool {
    matches!(tree, TokenTree::Punct(punct) if punct.as_char() == character)
}

/// Flattens `tokens` into strings, with a `(` marking the start of each group, whatever its delimiter.
pub(crate) fn words(tokens: TokenStream) -> Vec<String> {
    let of_tree = |tree| match tree {
        TokenTree::Group(group) => [vec!["(".to_owned()], words(group.stream())].concat(),
        tree => vec![tree.to_string()],
    };
    tokens.into_iter().flat_map(of_tree).collect()
}
