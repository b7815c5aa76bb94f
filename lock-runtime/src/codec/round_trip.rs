//! Checks that a retry would get the value that the first caller gets.
//!
//! A changed value rolls a transaction back with `TransactionRefused`. Without one, the work is done, so the value is
//! stored and an error is logged.
//!
//! Numbers are compared by value, also inside a string, so `"-0.00"` may read back as `"0"`, and a float may differ in
//! its last digits. That applies even to a version such as `"1.10"`, but leading zeros must stay. A sign is ignored
//! only if the whole string has no digit from 1 to 9.
//!
//! Three other changes pass: `Some(None)` reads back as `None`, a `#[serde(skip)]` field as its default, and an
//! untagged variant inside a struct, a newtype, a `Box` or a collection as another variant with the same fields.

use std::any::type_name;
use std::mem::discriminant;

use serde::Serialize;

use super::leaves::difference;

const CHANGES: &str = "changes when it is read from JSON. For an untagged enum, reorder the variants or add `deny_unknown_fields`, \
    which keeps the JSON of a deployed function. Variants of one shape need a tag, in the two rollouts of \
    docs/operations/rollouts.md. Other causes are NaN or infinity in an `Option`, `skip_deserializing`, and a flattened `Option` or \
    map that takes other fields";

/// Explains how `again`, which was read from the JSON of `value`, differs from it. The text never shows a value.
pub(super) fn change<T: Serialize>(
    value: &T,
    again: &T,
    is_same_variant: fn(&T, &T) -> bool,
) -> Option<String> {
    let field = if is_same_variant(value, again) {
        difference(value, again)?.field
    } else {
        String::new()
    };
    let part = if field.is_empty() {
        "it".to_owned()
    } else {
        format!("its field `{field}`")
    };
    Some(format!(
        "a retry would get another value, because {part} {CHANGES}"
    ))
}

/// Compares discriminants, because the variants of an untagged enum can serialize identically. Those of `Cow` are
/// equivalent, and so are `None` and `Some(None)`.
///
/// The text of `type_name` is not stable, and a mismatch would roll back a correct payment. The test
/// `both_exempt_types_are_recognized` pins it.
pub(crate) fn is_same_variant<T>(one: &T, other: &T) -> bool {
    let exempt = ["alloc::borrow::Cow<", "core::option::Option<"];
    discriminant(one) == discriminant(other)
        || exempt.iter().any(|it| type_name::<T>().starts_with(it))
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::is_same_variant;

    #[test]
    fn both_exempt_types_are_recognized() {
        assert!(is_same_variant(&Cow::from("a"), &String::from("a").into()));
        assert!(is_same_variant(&None, &Some(None::<u8>)));
        assert!(!is_same_variant(&Ok(()), &Err(())));
    }
}
