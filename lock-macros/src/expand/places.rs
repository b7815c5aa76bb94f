//! Finds the variables that some tokens mention, each with the fields that follow it.

use proc_macro2::{Delimiter, Ident, Spacing, Span, TokenStream, TokenTree};
use syn::ext::IdentExt;

use crate::groups::is_punct;

/// Methods that return their receiver in another form, so that `db.clone()` is the same place as `db`.
const SAME_VALUE: [&str; 10] = [
    "as_ref",
    "borrow",
    "clone",
    "deref",
    "expect",
    "get_ref",
    "inner",
    "into_inner",
    "to_owned",
    "unwrap",
];

/// One mention of a variable, such as `self.accounts.pool()`.
pub(super) struct Place {
    pub(super) variable: Ident,
    /// The names of the fields and methods after the variable.
    fields: Vec<Member>,
}

/// A field or a method. A method is listed in `ignore` with or without parentheses, so only names are compared.
#[derive(Clone)]
struct Member {
    name: String,
    is_method: bool,
    position: Span,
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Place {
    /// Whether this place starts with the parameter `name`. `#[async_trait]` renames `self` to `__self`.
    pub(super) fn is_in(&self, name: &Ident) -> bool {
        self.variable.unraw() == name.unraw() || name == "self" && self.variable == "__self"
    }

    /// Returns the shortest start of this place that contains none of the `others`, as far as its length allows.
    pub(super) fn apart_from(&self, others: &[Self]) -> Self {
        let shared = |other: &Self| {
            let pairs = self.fields.iter().zip(&other.fields);
            pairs.take_while(|(own, other)| own == other).count()
        };
        let length = others.iter().map(shared).max().unwrap_or(0) + 1;
        Self {
            variable: self.variable.clone(),
            fields: self.fields.iter().take(length).cloned().collect(),
        }
    }

    /// Returns the position of the first field or method, if it has this name.
    pub(super) fn first_member(&self, name: &str) -> Option<Span> {
        let first = self.fields.first().filter(|it| it.name == name);
        first.map(|it| it.position)
    }

    pub(super) fn is_method(&self) -> bool {
        self.fields.last().is_some_and(|it| it.is_method)
    }

    /// Whether no field or method follows the variable.
    pub(super) fn is_whole(&self) -> bool {
        self.fields.is_empty()
    }

    /// Whether this is `other` or a part of it, if both have the same variable.
    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.fields.starts_with(&other.fields)
    }

    /// Returns the place as the user has written it, given the name of its parameter.
    pub(super) fn text(&self, name: &Ident) -> String {
        self.fields.iter().fold(name.to_string(), |text, field| {
            let call = if field.is_method { "()" } else { "" };
            [&text, ".", &field.name, call].concat()
        })
    }
}

/// Returns the mentions of one variable.
pub(super) fn places_in(tokens: TokenStream, variable: &Ident) -> Vec<Place> {
    let mut all = places(tokens);
    all.retain(|place| place.is_in(variable));
    all
}

/// Returns a place for each identifier that can be a variable, in order.
pub(super) fn places(tokens: TokenStream) -> Vec<Place> {
    let trees: Vec<_> = tokens.into_iter().collect();
    let mut found = Vec::new();
    for (at, tree) in trees.iter().enumerate() {
        let (before, after) = (&trees[..at], &trees[at + 1..]);
        match tree {
            TokenTree::Group(group) => found.extend(places(group.stream())),
            TokenTree::Ident(name) if is_variable(before, after) => found.push(Place {
                variable: name.clone(),
                fields: fields(after),
            }),
            _ => {}
        }
    }
    found
}

/// Follows the fields and method calls at the start of `rest`. It skips arguments and indices.
fn fields(mut rest: &[TokenTree]) -> Vec<Member> {
    let mut fields = Vec::new();
    loop {
        rest = match rest {
            [dot, member, after @ ..] if is_punct(dot, '.') && punctuation(member).is_none() => {
                let name = member.to_string().replace("r#", "");
                let is_call = after.first().and_then(delimiter) == Some(Delimiter::Parenthesis);
                if !(name == "await" || is_call && SAME_VALUE.contains(&&*name)) {
                    // The two fields in `self.0.1` are one token.
                    fields.extend(name.split('.').map(|name| Member {
                        name: name.to_owned(),
                        is_method: is_call,
                        position: member.span(),
                    }));
                }
                after
            }
            [tree, after @ ..] if is_postfix(tree) => after,
            _ => return fields,
        };
    }
}

/// Whether the token is a list of arguments, an index or a `?`.
fn is_postfix(tree: &TokenTree) -> bool {
    let is_list = matches!(
        delimiter(tree),
        Some(Delimiter::Parenthesis | Delimiter::Bracket)
    );
    is_list || is_punct(tree, '?')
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

fn delimiter(tree: &TokenTree) -> Option<Delimiter> {
    match tree {
        TokenTree::Group(group) => Some(group.delimiter()),
        _ => None,
    }
}
