//! Rejects another library's placeholder, such as Spring's `#id`. It would stay plain text, and all calls would share
//! one key.

use syn::ext::IdentExt;
use syn::{Error, Ident, Result};

use super::template::{Piece, split_format};
use super::{Key, Keys};

/// The text before and after a parameter's name. `{id}` is what remains of `{{id}}`.
const SYNTAXES: [(&str, &str); 11] = [
    ("#", ""),
    ("$", ""),
    ("/:", ""),
    ("$(", ")"),
    ("%(", ")"),
    ("%", "%"),
    ("<", ">"),
    ("[", "]"),
    ("{", "}"),
    ("{ ", " }"),
    ("{.", "}"),
];

impl Keys {
    pub(crate) fn check_foreign_placeholders(&self, parameters: &[Ident]) -> Result<()> {
        for key in self.as_slice() {
            let (literal, texts, used) = match key.template() {
                Key::Text(literal) => (literal, vec![literal.value()], &[][..]),
                Key::Format(literal, _, used) => (literal, texts(&literal.value()), &used[..]),
                Key::Expr(_) | Key::Each(_) => continue,
            };
            for name in parameters.iter().map(|name| name.unraw().to_string()) {
                let mut found = texts.iter().flat_map(|text| find(text, &name));
                // Beside a real placeholder for it, a bare name is a label, such as the hash tag in `{{user}}:{user}`.
                if let Some((written, path)) =
                    found.find(|(_, path)| *path != name || !used.contains(&name))
                {
                    let problem = format!(
                        "`{written}` is plain text here, so all values of `{path}` would share one key: write `{{{path}}}`\n\
                         note: if this function is already deployed, or you mean that text, keep the template and rename the parameter `{name}`. \
                         A new key does not exclude the old one during a rollout, and can repeat a job or a payment"
                    );
                    return Err(Error::new(literal.span(), problem));
                }
            }
        }
        Ok(())
    }
}

/// Returns the text between the placeholders of a format string, which may be positional.
fn texts(format: &str) -> Vec<String> {
    let pieces = split_format(format).unwrap_or_default().into_iter();
    let text = |piece| match piece {
        Piece::Text(text) => Some(text),
        Piece::Placeholder { .. } => None,
    };
    pieces.filter_map(text).collect()
}

/// Returns each foreign placeholder for `name` as it is written, and its content, such as `order.id`.
fn find(text: &str, name: &str) -> Vec<(String, String)> {
    let is_in_path = |c: char| c == '_' || c == '.' || c.is_alphanumeric();
    let mut found = Vec::new();
    for (at, _) in text.match_indices(name) {
        let (before, rest) = text.split_at(at);
        let path = rest.split(|c| !is_in_path(c)).next().unwrap_or(rest);
        let path = path.trim_end_matches('.');
        if path.split('.').next() != Some(name) {
            continue;
        }
        for (open, close) in SYNTAXES {
            if before.ends_with(open) && rest[path.len()..].starts_with(close) {
                let written = super::escaped(&[open, path, close].concat());
                found.push((written, path.to_owned()));
            }
        }
    }
    found
}
