//! Generates the code that recognizes an axum handler by the types of its parameters. See
//! `lock-runtime/src/by_type/extractor.rs`.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::{Attribute, FnArg, GenericParam, PatType, Path, Type};

use super::stacked::Earlier;
use crate::args::Options;
use crate::item::{Form, Function};

/// Common types that are no extractors. A function with only these keeps the plain expansion.
const PLAIN_TYPES: [&str; 10] = [
    "String", "bool", "i32", "i64", "u8", "u16", "u32", "u64", "u128", "usize",
];

/// Generates the statement that declares `__lock_kind`, or returns `None` if the function keeps the default of its
/// arguments or cannot be a handler.
pub(super) fn kind(
    options: &Options,
    function: &Function,
    krate: &TokenStream,
) -> Option<TokenStream> {
    let earlier = Earlier::of(&function.body.content());
    if !has_default(options)
        || options.is_job()
        || earlier.is_some_and(|earlier| !earlier.may_be_handler)
        || !may_move(function)
    {
        return None;
    }

    let mixed = Span::mixed_site();
    let parameters = function
        .signature
        .inputs
        .iter()
        .filter_map(|input| match input {
            FnArg::Typed(parameter)
                if !is_conditional(parameter) && path_of(&parameter.ty).is_some() =>
            {
                Some(&*parameter.ty)
            }
            _ => None,
        });
    if !parameters.clone().any(may_be_extractor) {
        return None;
    }

    let kind = parameters
        .map(|ty| quote_spanned!(mixed=> #krate::__private::Extractor::<#ty>::MAYBE.__lock_kind()))
        .reduce(|first, next| quote_spanned!(mixed=> #first.or(#next)))?;
    Some(quote_spanned!(mixed=> let __lock_kind = #kind;))
}

/// Generates the builder call for a function that leaves `on_cancel` to its default, and has no transaction.
pub(super) fn default_setting(
    options: &Options,
    earlier: Option<Earlier>,
    may_be_handler: bool,
) -> Option<TokenStream> {
    let mixed = Span::mixed_site();
    let is_handler = if may_be_handler {
        quote_spanned!(mixed=> __lock_kind.is_handler())
    } else {
        quote_spanned!(mixed=> false)
    };
    (has_default(options) && earlier.is_none_or(|earlier| earlier.has_cancel_default))
        .then(|| quote_spanned!(mixed=> .without_on_cancel(#is_handler)))
}

fn has_default(options: &Options) -> bool {
    options.on_cancel.is_none() && options.remember.is_none() && options.database.is_none()
}

/// Whether an attribute can remove the parameter, or allows a lint that its type would trigger again.
fn is_conditional(parameter: &PatType) -> bool {
    let is_about_its_name = |attribute: &Attribute| {
        let lints = attribute.meta.require_list();
        lints.is_ok_and(|lints| lints.tokens.to_string().starts_with("unused"))
    };
    !parameter.attrs.iter().all(is_about_its_name)
}

/// Whether the body can be known to be `Send + 'static`. In a generic function, that can depend on the caller.
fn may_move(function: &Function) -> bool {
    let signature = &function.signature;
    let is_owned = |input: &FnArg| matches!(input, FnArg::Typed(parameter) if !is_borrowed_or_generic(parameter.ty.to_token_stream()));
    let mut generics = signature.generics.params.iter();
    matches!(function.form, Form::Async)
        && generics.all(|parameter| matches!(parameter, GenericParam::Const(_)))
        && signature.inputs.iter().all(is_owned)
}

/// Whether a type contains `impl`, or a reference or lifetime other than `'static`.
fn is_borrowed_or_generic(ty: TokenStream) -> bool {
    let trees: Vec<_> = ty.into_iter().collect();
    let is_static =
        |at: usize| matches!(trees.get(at), Some(TokenTree::Ident(name)) if name == "static");
    trees.iter().enumerate().any(|(at, tree)| match tree {
        TokenTree::Group(group) => is_borrowed_or_generic(group.stream()),
        TokenTree::Ident(name) => name == "impl",
        TokenTree::Punct(mark) if mark.as_char() == '&' => !is_static(at + 2),
        TokenTree::Punct(mark) if mark.as_char() == '\'' => !is_static(at + 1),
        _ => false,
    })
}

fn may_be_extractor(ty: &Type) -> bool {
    path_of(ty).is_some_and(|path| !PLAIN_TYPES.iter().any(|name| path.is_ident(name)))
}

/// Returns `None` for a type without a name, such as a tuple or a reference, which says nothing about its function.
fn path_of(ty: &Type) -> Option<&Path> {
    match ty {
        Type::Group(inner) => path_of(&inner.elem),
        Type::Paren(inner) => path_of(&inner.elem),
        Type::Path(ty) => Some(&ty.path),
        _ => None,
    }
}
