//! Keys: templates such as `"order:{order.id}"`, and other expressions.
//!
//! A template has the syntax of `format!`. A placeholder with a plain name stays as it is, so that the compiler's
//! messages point into the literal. Other placeholders, such as `{order.id}`, become positional arguments.

mod outline;
mod template;
#[cfg(test)]
mod tests;

use std::slice;

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprLit, Ident, Lit, LitStr, Member, Result};

use crate::span::{generated_at, moved_to};

use self::template::{Piece, split};

/// Methods that change the type of a text.
const CONVERSIONS: [&str; 4] = ["into", "to_owned", "to_string", "as_str"];

/// The value of `key` or `keys`.
pub(crate) enum Keys {
    One(Key),
    All(Vec<Key>),
}

pub(crate) enum Key {
    /// Text without placeholders.
    Text(LitStr),
    /// A format string and its positional arguments.
    Format(LitStr, Vec<TokenStream>),
    /// Any other expression that is `Into<LockKey>`.
    Expr(Box<Expr>),
}

impl Keys {
    pub(crate) fn one(value: Expr) -> Result<Self> {
        Key::new(value).map(Self::One)
    }

    pub(crate) fn all(value: Expr) -> Result<Self> {
        let Expr::Array(list) = value else {
            return Err(Error::new_spanned(
                value,
                "`keys` must be a list, as in `keys = [\"account:{from}\", \"account:{to}\"]`; if the keys are only known at \
                 run time, use `LockManager::lock_all`",
            ));
        };
        if list.elems.is_empty() {
            return Err(Error::new_spanned(
                list,
                "`keys` is empty: name what to lock, as in `keys = [\"account:{from}\", \"account:{to}\"]`",
            ));
        }
        let mut keys = Vec::new();
        let mut errors: Option<Error> = None;
        for element in list.elems {
            match (Key::new(element), &mut errors) {
                (Ok(key), _) => keys.push(key),
                (Err(error), Some(earlier)) => earlier.combine(error),
                (Err(error), first) => *first = Some(error),
            }
        }
        match errors {
            Some(errors) => Err(errors),
            None => Ok(Self::All(keys)),
        }
    }

    pub(crate) fn are_several(&self) -> bool {
        matches!(self, Self::All(keys) if keys.len() > 1)
    }

    /// Whether `name` itself is a key, so that computing the keys moves it.
    pub(crate) fn moves(&self, name: &Ident) -> bool {
        let is_name = |key: &Key| matches!(key, Key::Expr(value) if is_path(value, name));
        match self {
            Self::One(key) => is_name(key),
            Self::All(keys) => keys.iter().any(is_name),
        }
    }

    /// Returns the only key with `*` for the text of each argument, if arguments are a part of it.
    pub(crate) fn outline(&self) -> Option<String> {
        match self {
            Self::One(key) => key.outline(),
            Self::All(keys) => keys.first()?.outline(),
        }
    }

    /// Returns an array of the runtime's type `LockKey`.
    pub(crate) fn expand(&self, krate: &TokenStream) -> TokenStream {
        let keys = match self {
            Self::One(key) => slice::from_ref(key),
            Self::All(keys) => keys,
        };
        let keys = keys.iter().map(|key| {
            let at = key.position();
            let value = key.expand(krate);
            let krate = moved_to(at, krate);
            quote_spanned!(generated_at(at)=> #krate::__private::IntoKey::into_key(#value))
        });
        quote_spanned!(Span::mixed_site()=> [#(#keys),*])
    }
}

impl Key {
    fn new(value: Expr) -> Result<Self> {
        let value = without_group(value);
        match text(&value) {
            Some(literal) => template(literal.clone()),
            None => template_in_call(&value).map_or(Ok(Self::Expr(Box::new(value))), Err),
        }
    }

    /// The position at which the compiler reports a wrong type.
    fn position(&self) -> Span {
        match self {
            Self::Text(literal) | Self::Format(literal, _) => literal.span(),
            Self::Expr(value) => value.span(),
        }
    }

    fn expand(&self, krate: &TokenStream) -> TokenStream {
        match self {
            Self::Text(literal) => literal.to_token_stream(),
            Self::Format(literal, arguments) => {
                quote_spanned!(Span::mixed_site()=> #krate::__private::format!(#literal #(, #arguments)*))
            }
            Self::Expr(value) => value.to_token_stream(),
        }
    }
}

fn is_path(value: &Expr, name: &Ident) -> bool {
    matches!(value, Expr::Path(path) if path.path.is_ident(name))
}

/// Removes the invisible group that a macro has added.
pub(crate) fn without_group(value: Expr) -> Expr {
    match value {
        Expr::Group(group) => without_group(*group.expr),
        value => value,
    }
}

/// Returns a string literal, even if it is in parentheses.
fn text(value: &Expr) -> Option<&LitStr> {
    match value {
        Expr::Lit(ExprLit {
            lit: Lit::Str(literal),
            ..
        }) => Some(literal),
        Expr::Paren(inner) => text(&inner.expr),
        Expr::Group(inner) => text(&inner.expr),
        _ => None,
    }
}

/// Returns an error for text with placeholders that is not a template, such as `"order:{id}".to_owned()`. All calls
/// would share this key.
fn template_in_call(value: &Expr) -> Option<Error> {
    let Expr::MethodCall(call) = value else {
        return None;
    };
    let is_conversion = CONVERSIONS.iter().any(|name| call.method == name);
    let literal = text(&call.receiver).filter(|_| is_conversion)?;
    let is_placeholder = |piece: &Piece<'_>| matches!(piece, Piece::Placeholder { .. });
    split(&literal.value())
        .ok()?
        .iter()
        .any(is_placeholder)
        .then(|| {
            let literal = literal.token();
            let problem = format!("a template must be a plain string literal: write `{literal}`");
            Error::new_spanned(value, problem)
        })
}

fn template(literal: LitStr) -> Result<Key> {
    let error = |problem: String| Error::new(literal.span(), problem);
    let text = literal.value();
    if text.trim().is_empty() {
        return Err(error(
            "the key is empty: name what to lock, as in \"order:{id}\"".to_owned(),
        ));
    }
    let pieces = split(&text).map_err(error)?;
    if let [Piece::Text(text)] = &*pieces {
        return Ok(Key::Text(LitStr::new(text, literal.span())));
    }
    let mut format = String::new();
    let mut arguments = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Text(text) => format.push_str(&text.replace('{', "{{").replace('}', "}}")),
            Piece::Placeholder { value, spec } if is_name(value) => {
                format.push_str(&["{", value, spec, "}"].concat());
            }
            Piece::Placeholder { value, spec } => {
                format.push_str(&["{", &arguments.len().to_string(), spec, "}"].concat());
                arguments.push(placeholder(value, literal.span())?);
            }
        }
    }
    let format = if format == text {
        literal
    } else {
        LitStr::new(&format, literal.span())
    };
    Ok(Key::Format(format, arguments))
}

/// Whether `format!` accepts this placeholder. It accepts keywords too: `{type}` is the parameter `r#type`.
fn is_name(value: &str) -> bool {
    // Some languages use marks on letters that are not alphanumeric.
    let is_allowed = |c: char| c == '_' || c.is_alphanumeric() || !c.is_ascii();
    value.chars().all(is_allowed) && !value.starts_with(|c: char| c.is_ascii_digit())
}

/// Returns the expression for a placeholder that `format!` does not accept.
fn placeholder(value: &str, literal: Span) -> Result<TokenStream> {
    let error = || {
        let problem = format!(
            "`{{{value}}}` is not a placeholder: use a parameter, with fields, methods without arguments or indices, as in \
             `{{order.id}}`, `{{self.region}}` or `{{req.user()}}`; for more, write `key = format!(\"…\")`"
        );
        Error::new(literal, problem)
    };
    if !has_supported_characters(value) {
        return Err(error());
    }
    let expression: Expr = LitStr::new(value, literal).parse().map_err(|_| error())?;
    mark_generated(&expression, literal).ok_or_else(error)
}

/// The parser would report other characters without our explanation. A string can contain any text without escapes.
fn has_supported_characters(value: &str) -> bool {
    let is_supported =
        |c: char| "_.:()[]<>, ".contains(c) || c.is_ascii_digit() || c.is_alphabetic();
    let mut outside_strings = value.split('"').step_by(2).peekable();
    while let Some(code) = outside_strings.next() {
        let is_last_or_index = outside_strings.peek().is_none()
            || code
                .strip_suffix('r')
                .unwrap_or(code)
                .trim_end()
                .ends_with('[');
        if !is_last_or_index || !code.replace("r#", "").chars().all(is_supported) {
            return false;
        }
    }
    !value.contains(['\\', '\r', '\n'])
}

/// Marks everything after the first name as generated. Otherwise the compiler suggests to replace the whole literal by
/// the name of a field. Returns `None` if the expression is not allowed.
fn mark_generated(expression: &Expr, literal: Span) -> Option<TokenStream> {
    let generated = generated_at(literal);
    // In the edition of this crate, the name of a field may be a keyword.
    let raw = |name: &Ident| Ident::new_raw(&name.unraw().to_string(), generated);
    match expression {
        Expr::Path(path) if path.qself.is_none() => Some(path.to_token_stream()),
        Expr::Field(field) => {
            let base = mark_generated(&field.base, literal)?;
            let member = match &field.member {
                Member::Named(name) => Member::Named(raw(name)),
                Member::Unnamed(index) => {
                    let mut index = index.clone();
                    index.span = generated;
                    Member::Unnamed(index)
                }
            };
            Some(quote_spanned!(generated=> #base.#member))
        }
        Expr::MethodCall(call) if call.args.is_empty() => {
            let base = mark_generated(&call.receiver, literal)?;
            let (method, types) = (raw(&call.method), &call.turbofish);
            Some(quote_spanned!(generated=> #base.#method #types()))
        }
        Expr::Index(index) => {
            let base = mark_generated(&index.expr, literal)?;
            let index = match &*index.index {
                Expr::Lit(index) => index.to_token_stream(),
                index => mark_generated(index, literal)?,
            };
            Some(quote_spanned!(generated=> #base[#index]))
        }
        _ => None,
    }
}
