//! Rejects a template inside an expression, as in `if is_guest { "session:{id}" } else { … }`. Its placeholders would
//! stay text, so all calls would share one key.

use syn::visit::Visit;
use syn::{Attribute, Error, Expr, LitStr, Result};

const PROBLEM: &str = "these placeholders would not be filled in, because a template must be the whole key: write \
    `format!(\"…\")` here, or for an optional key, `keys = [for code in &coupon { \"coupon:{code}\" }]`\n\
    note: to keep the braces, as for a Redis hash tag or `replace`, move the text into a constant outside the attribute. \
    Do that too if this function is already deployed, because filling the text in changes its key";

/// Fails if a string literal outside a macro's arguments has a named placeholder.
pub(super) fn check(expression: &Expr) -> Result<()> {
    let mut first = FirstTemplate(None);
    first.visit_expr(expression);
    match first.0 {
        Some(literal) => Err(Error::new(literal.span(), PROBLEM)),
        None => Ok(()),
    }
}

/// Never sees a macro's arguments, because `syn` does not parse them.
struct FirstTemplate<'a>(Option<&'a LitStr>);

impl<'a> Visit<'a> for FirstTemplate<'a> {
    fn visit_lit_str(&mut self, literal: &'a LitStr) {
        if has_named_placeholder(&literal.value()) {
            self.0.get_or_insert(literal);
        }
    }

    // Otherwise a doc comment would count as a string literal.
    fn visit_attribute(&mut self, _: &'a Attribute) {}
}

/// The text need not be a valid template, so `{user:{id}}` counts. The hash tag in `{7}:jobs` has no name.
fn has_named_placeholder(text: &str) -> bool {
    let unescaped = text.replace("{{", "");
    unescaped.match_indices('{').any(|(at, _)| {
        let rest = unescaped[at + 1..].trim_start_matches([' ', '*', '&']);
        rest.starts_with(|first: char| first == '_' || first.is_alphabetic()) && rest.contains('}')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_rejected(key: &str) -> bool {
        check(&syn::parse_str(key).expect("it is an expression")).is_err()
    }

    #[test]
    fn a_template_that_becomes_the_key_is_rejected() {
        for key in [
            r#"if a { "x:{id}" } else { "y" }"#,
            r#"if a { "x" } else if let Some(b) = c { "y" } else { "z:{order.id}" }"#,
            r#"match a { 1 => "x", _ if b => { log(); "y:{self.id:05}" } _ => "z" }"#,
            r#"{ "x:{id}" }"#,
            r#"const { "x:{id}" }"#,
            r#"unsafe { "x:{id}" }"#,
            r#"&"x:{id}".to_owned()"#,
            r#"(if a { "x:{id}".into() } else { format!("y:{id}") }).clone()"#,
            r#"String::from("x:{id}")"#,
            r#"lock_runtime::LockKey::from("x:{ids[0]}".to_string())"#,
            r#"{ let a: &str = "x:{id}"; let key = a; log(key); key }"#,
            r#"["x", "y:{id}"][index]"#,
            r#""x:{*id}".to_owned()"#,
            r#"{ "{7}:x:{id}" }"#,
            r#"a.or(Some("x:{id}")).unwrap()"#,
            r#"a.unwrap_or("x:{id}")"#,
            r#"a.map_or("x", |code| "y:{code}")"#,
            r#"a.map(|code| "y:{code}").unwrap_or_else(|| "x")"#,
            r#"a.then_some("x:{id}").expect("it is set")"#,
        ] {
            assert!(is_rejected(key), "{key}");
        }
    }

    #[test]
    fn so_is_a_template_anywhere_else_in_the_expression() {
        for key in [
            r#"{ let key = if a { "session:{id}" } else { "user:{id}" }; key.to_owned() }"#,
            r#"{ let mut key = "x"; if a { key = "y:{id}"; } key }"#,
            r#"'key: { if a { break 'key "x:{id}"; } "y" }"#,
            r#"{ const KEY: &str = "x:{id}"; KEY }"#,
            r#""x:{id}".replace("{id}", id)"#,
            r#"render("x:{id}", id)"#,
            r#""{cart}:".to_owned() + id"#,
            r#"a.expect("no {id}")"#,
            r#"match a { "{id}" => "x", _ => "y" }"#,
            r#"{ "{user:{id}}:cart" }"#,
            r#"{ "{{{ id }}}" }"#,
        ] {
            assert!(is_rejected(key), "{key}");
        }
    }

    #[test]
    fn other_expressions_are_accepted() {
        for key in [
            r#"if a { format!("x:{id}") } else { format!("y:{id}") }"#,
            r#"{ log!("{id}"); concat!("{cart}", ":x") }"#,
            r#"if a { "x" } else { TAGGED }"#,
            r#"if a { "{7}:x" } else { "{{id}}" }"#,
            r#"["{cart:", id, "}"].concat()"#,
            r#"PATTERN.replace("{}", id)"#,
            r#"find("[a-z]{2,3}", id)"#,
            r#"hash("{\"version\": 1}", id)"#,
            "{ /** Like `x:{id}`. */ let key = id; key }",
        ] {
            assert!(!is_rejected(key), "{key}");
        }
    }
}
