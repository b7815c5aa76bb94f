//! Parses the template of `once_per`, whose values are formatted through `Serialize` instead of `Display`.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;
use syn::{Error, Expr, LitStr, Result};

use super::template::{Piece, split};
use super::{COMPUTE_FIRST, Key, broken_rule, escaped, is_name, placeholder, string_literal};
use crate::duration;
use crate::span::generated_at;

pub(crate) struct SerializedKey {
    /// The key that the call uses. Its arguments expect a `OncePer` in `__lock_once`.
    pub(crate) serialized: Key,
    /// The same template as an ordinary key, for comparing it with the lock keys.
    pub(crate) displayed: Key,
    /// The text of each placeholder, such as `id` or `order.id`.
    pub(crate) placeholders: Vec<String>,
}

impl SerializedKey {
    pub(crate) fn new(value: &Expr) -> Result<Self> {
        let error = |rule: &str| {
            let problem = format!(
                "`once_per` must {rule}: write it like `once_per = \"pay:{{customer}}:{{request_id}}\"`"
            );
            Error::new_spanned(value, problem)
        };
        let literal = string_literal(value).ok_or_else(|| error(super::NEEDS_TEMPLATE))?;
        let text = literal.value();
        if duration::parse(&text).is_ok() {
            let problem = format!(
                "`once_per` identifies a request, not a period: for a periodic job, replace it with a `key` and `every = {text:?}`"
            );
            return Err(Error::new_spanned(value, problem));
        }
        let pieces = split(&text).map_err(|problem| Error::new(literal.span(), problem))?;
        if let Some(rule) = broken_rule(&pieces) {
            return Err(error(rule));
        }

        let mut format = String::new();
        let mut arguments = Vec::new();
        let mut placeholders = Vec::new();
        for piece in &pieces {
            match piece {
                Piece::Text(text) => format.push_str(&escaped(text)),
                Piece::Placeholder { value, spec: "" } => {
                    format.push_str("{}");
                    arguments.push(argument(value, literal.span())?);
                    placeholders.push(value.trim().trim_start_matches("r#").to_owned());
                }
                Piece::Placeholder { value, spec } => {
                    let problem = format!(
                        "`once_per` formats its values as JSON does, so it takes no format specifier: write `{{{value}}}` instead of `{{{value}{spec}}}`"
                    );
                    return Err(Error::new(literal.span(), problem));
                }
            }
        }
        let variables = pieces.iter().filter_map(Piece::variable).collect();
        Ok(Self {
            serialized: Key::Format(LitStr::new(&format, literal.span()), arguments, variables),
            displayed: super::template(literal.clone(), COMPUTE_FIRST)?,
            placeholders,
        })
    }
}

fn argument(value: &str, literal: Span) -> Result<TokenStream> {
    let expression = placeholder(value, literal, COMPUTE_FIRST).or_else(|error| {
        // As in `format!`, `{type}` names `r#type`.
        if is_name(value) {
            placeholder(&format!("r#{value}"), literal, COMPUTE_FIRST).map_err(|_| error)
        } else {
            Err(error)
        }
    })?;
    Ok(quote_spanned!(generated_at(literal)=> __lock_once.placeholder(#value, &#expression)))
}
