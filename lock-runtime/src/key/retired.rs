//! The result keys that no function uses any more, as `LOCK_RETIRED_KEYS` lists them.

use std::collections::BTreeSet;

/// Each key is in its [`retired_form`].
pub(crate) type RetiredKeys = BTreeSet<String>;

/// Returns the outline with `_` for each character that could have a meaning in a list, a shell, YAML or an env file.
pub(crate) fn retired_form(outline: &str) -> String {
    let is_special = |it: char| !it.is_alphanumeric() && !"-.:/".contains(it);
    outline.replace(is_special, "_")
}
