//! Explains why a type cannot read a stored result. It never repeats serde's message, which can quote a stored value.

use crate::util::fmt::{Escaped, shortened};

#[derive(Debug)]
pub(super) enum Misfit {
    /// The type requires this field.
    MissingField(String),
    UnknownVariant,
    /// A version of the function that can decline has stored it.
    Decline,
    /// The type ignores one field and fills in another.
    Renamed,
    Other {
        column: usize,
    },
}

impl Misfit {
    /// `serde_json` reveals the kind of an error only through serde's text.
    pub(super) fn of(error: &serde_json::Error) -> Self {
        let text = error.to_string();
        let missing = text.strip_prefix("missing field `");
        if let Some((field, _)) = missing.and_then(|rest| rest.split_once('`')) {
            Self::MissingField(Escaped(&shortened(field)).to_string())
        } else if text.starts_with("unknown variant `") {
            Self::UnknownVariant
        } else {
            let column = error.column();
            Self::Other { column }
        }
    }

    /// `name` is the name of the type.
    pub(super) fn problem(&self, name: &str) -> String {
        match self {
            Self::MissingField(field) => {
                format!("the JSON lacks the field `{field}`, which `{name}` requires")
            }
            Self::UnknownVariant => format!("the JSON has a variant that is unknown to `{name}`"),
            Self::Decline => format!("it is a decline, which needs a `Result` around `{name}`"),
            Self::Renamed => {
                format!("`{name}` ignores a stored value and fills in another that is missing")
            }
            Self::Other { column } => format!("the JSON does not fit `{name}` at column {column}"),
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self {
            Self::MissingField(_) => {
                "if the field is new, make it an `Option` or give it `#[serde(default)]`; if it was renamed, give it \
                 `#[serde(rename = \"old_name\")]` instead, plus an `alias` if its new name was ever deployed"
            }
            Self::UnknownVariant => {
                "if a later version has added the variant, retry on that version; if it was renamed or removed, restore it"
            }
            Self::Decline => "retry on the version that can decline, or restore that return type",
            Self::Renamed | Self::Other { .. } => {
                "make the type read old results: give a renamed field `#[serde(rename = \"old_name\")]`, \
                 plus an `alias` if its new name was ever deployed, and use `default` only for a new field; if the whole \
                 type has changed, read both forms with a `#[serde(untagged)]` enum"
            }
        }
    }
}
