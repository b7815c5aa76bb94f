//! Rejects a template inside an expression, as in `if is_guest { "session:{id}" } else { … }`. Its placeholders would
//! stay text, so all calls would share one key.

use syn::{Block, Error, Expr, LitStr, Pat, Result, Stmt};

use super::outline::{BRACE_FREE_METHODS, is_from};
use super::template::{Piece, split_format};
use super::{CONVERSIONS, is_path, string_literal};

/// Standard methods that return one of their arguments, or the value of a closure among them.
const CHOICES: [&str; 9] = [
    "map",
    "map_or",
    "map_or_else",
    "or",
    "or_else",
    "then",
    "then_some",
    "unwrap_or",
    "unwrap_or_else",
];

/// Those of them that can also return their receiver's value.
const FALLBACKS: [&str; 4] = ["or", "or_else", "unwrap_or", "unwrap_or_else"];

const PROBLEM: &str = "these placeholders would not be filled in, because a template must be the whole key: write \
    `format!(\"…\")` here, or for an optional key, `keys = [for code in &coupon { \"coupon:{code}\" }]`\n\
    note: if this function is already deployed, this text has been its key, and filling it in changes that key; to keep \
    the text, as for a Redis hash tag, move it into a constant";

/// Fails if the expression can evaluate to a string literal with placeholders.
pub(super) fn check(key: &Expr) -> Result<()> {
    match string_literal(key) {
        Some(literal) if has_placeholder(literal) => Err(Error::new(literal.span(), PROBLEM)),
        Some(_) => Ok(()),
        None => sources(key).into_iter().try_for_each(check),
    }
}

/// Returns the parts of an expression whose text can become its value. A literal anywhere else, such as the receiver of
/// `replace` or the argument of the user's function, may be filled in by that code, or be a hash tag in a longer key.
fn sources(value: &Expr) -> Vec<&Expr> {
    match value {
        Expr::Group(inner) => vec![&inner.expr],
        Expr::Paren(inner) => vec![&inner.expr],
        Expr::Reference(inner) => vec![&inner.expr],
        Expr::Closure(closure) => vec![&closure.body],
        Expr::Block(inner) => tail(&inner.block).into_iter().collect(),
        Expr::Const(inner) => tail(&inner.block).into_iter().collect(),
        Expr::Unsafe(inner) => tail(&inner.block).into_iter().collect(),
        Expr::If(branches) => {
            let otherwise = branches.else_branch.as_ref().map(|(_, branch)| &**branch);
            let first = tail(&branches.then_branch);
            first.into_iter().chain(otherwise).collect()
        }
        Expr::Match(branches) => branches.arms.iter().map(|arm| &*arm.body).collect(),
        Expr::Index(table) if let Expr::Array(list) = &*table.expr => list.elems.iter().collect(),
        Expr::Call(call) if is_from(&call.func) || is_some(&call.func) => {
            call.args.iter().collect()
        }
        Expr::MethodCall(call) => {
            let is_in = |names: &[&str]| names.iter().any(|name| call.method == name);
            let mut sources = Vec::new();
            if is_in(&CONVERSIONS) || is_in(&BRACE_FREE_METHODS) || is_in(&FALLBACKS) {
                sources.push(&*call.receiver);
            }
            if is_in(&CHOICES) {
                sources.extend(&call.args);
            }
            sources
        }
        _ => Vec::new(),
    }
}

fn is_some(function: &Expr) -> bool {
    matches!(function, Expr::Path(path) if path.path.is_ident("Some"))
}

/// Returns a block's last expression, or its initializer if it is an immutable variable of that block.
fn tail(block: &Block) -> Option<&Expr> {
    let [earlier @ .., Stmt::Expr(last, None)] = &*block.stmts else {
        return None;
    };
    let mut value = last;
    for statement in earlier.iter().rev() {
        if let Stmt::Local(local) = statement
            && let Pat::Ident(variable) = without_type(&local.pat)
            && is_path(value, &variable.ident)
        {
            let initializer = local
                .init
                .as_ref()
                .filter(|_| variable.mutability.is_none());
            value = &initializer?.expr;
        }
    }
    Some(value)
}

fn without_type(pattern: &Pat) -> &Pat {
    match pattern {
        Pat::Type(typed) => &typed.pat,
        pattern => pattern,
    }
}

/// Braces around a number, as in `{7}:jobs`, are a hash tag, because a template has no positional placeholders.
fn has_placeholder(literal: &LitStr) -> bool {
    let text = literal.value();
    let pieces = split_format(&text).unwrap_or_default();
    let mut variables = pieces.iter().filter_map(Piece::variable);
    variables.any(|name| name.contains(|it: char| !it.is_ascii_digit()))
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
    fn other_expressions_are_accepted() {
        for key in [
            r#"if a { format!("x:{id}") } else { format!("y:{id}") }"#,
            r#"if a { "x" } else { TAGGED }"#,
            r#"if a { "{7}:x" } else { "y" }"#,
            r#"{ let key = "x:{id}"; let key = key.replace("{id}", id); key }"#,
            r#"{ let mut key = "x:{id}".to_owned(); fill_in(&mut key); key }"#,
            r#"if a == "{id}" { "x" } else { "{{id}}" }"#,
            r#"match a { "{id}" => "x", _ => { log("{id}"); "y" } }"#,
            r#""x:{id}".replace("{id}", id)"#,
            r#"render("x:{id}", id)"#,
            r#""{cart}:".to_owned() + id"#,
            r#"a.expect("no {id}")"#,
            r#"a.then_some("x:{id}").map(fill_in).unwrap_or_default()"#,
        ] {
            assert!(!is_rejected(key), "{key}");
        }
    }
}
