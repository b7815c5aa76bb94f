//! Parses the values of `database`, `transaction`, `isolation`, `redis` and `on_replay`.

use quote::ToTokens;
use syn::spanned::Spanned;
use syn::{Error, Expr, ExprLit, Ident, Lit, Result};

use super::Options;
use super::values::{check_quotes, is_word, quotes_error};

pub(super) fn database(value: Expr) -> Result<Expr> {
    reject_literal(
        value,
        "`database` must be an expression for a pool, without quotes, as in `database = self.db`",
    )
}

pub(super) fn on_replay(value: Expr) -> Result<Expr> {
    reject_literal(
        value,
        "`on_replay` must be a closure that changes the stored value, as in `on_replay = |value| value`",
    )
}

fn reject_literal(value: Expr, problem: &str) -> Result<Expr> {
    match value {
        Expr::Lit(literal) => Err(Error::new_spanned(literal, problem)),
        value => Ok(value),
    }
}

pub(super) fn name(value: Expr) -> Result<Ident> {
    if let Expr::Lit(ExprLit {
        lit: Lit::Str(text),
        ..
    }) = &value
        && let Ok(name) = text.parse::<Ident>()
    {
        return Err(quotes_error("transaction", text.span(), &name));
    }
    syn::parse2(value.to_token_stream()).map_err(|_| {
        Error::new_spanned(value, "`transaction` must be a name, which the body uses for its connection, as in `transaction = tx`")
    })
}

pub(super) fn isolation(value: &Expr) -> Result<Ident> {
    check_quotes("isolation", value, &["serializable", "repeatable_read"])?;
    match value {
        value if is_word(value, "serializable") => Ok(Ident::new("Serializable", value.span())),
        value if is_word(value, "repeatable_read") => {
            Ok(Ident::new("RepeatableRead", value.span()))
        }
        value => Err(Error::new_spanned(
            value,
            "`isolation` must be `serializable` or `repeatable_read`: omit it to use the database's default",
        )),
    }
}

pub(super) fn redis(value: &Expr, options: &mut Options) -> Result<()> {
    check_quotes("redis", value, &["required", "optional", "unused"])?;
    if is_word(value, "optional") {
        options.redis_optional = Some(value.span());
    } else if is_word(value, "unused") {
        options.redis_unused = Some(value.span());
    } else if !is_word(value, "required") {
        return Err(Error::new_spanned(
            value,
            "`redis` must be `required`, `optional` or `unused`: to choose the servers, use `manager` or `LOCK_NODES`",
        ));
    }
    Ok(())
}
