//! Decides from the signature whether the body of a function with `once_per` borrows from its caller.
//!
//! A body runs in its own task whenever it can, so that it finishes after a disconnect. A
//! doubtful parameter therefore counts as owned, and the compiler rejects it if that is wrong.

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::{
    FnArg, GenericArgument, Lifetime, Pat, PatType, PathArguments, ReceiverKind, Token, Type,
    TypeParamBound,
};

use crate::expand::places::places;
use crate::groups::is_punct;
use crate::item::{Form, Function};
use crate::key::Keys;
use crate::params;

pub(super) fn borrows(function: &Function, keys: &Keys) -> bool {
    function.signature.inputs.iter().any(|input| match input {
        FnArg::Receiver(receiver) => match &receiver.kind {
            ReceiverKind::Reference(_, lifetime, _) => lifetime.as_ref().is_none_or(is_borrow),
            ReceiverKind::Typed(_, ty) => has_borrow(ty),
            _ => false,
        },
        FnArg::Typed(parameter) => {
            let is_reference = matches!(&*parameter.ty, Type::Reference(_));
            has_borrow(&parameter.ty) && (is_reference || body_takes(parameter, function, keys))
        }
    })
}

/// `#[async_trait]` adds its own lifetime to the bounds of owned parameters too.
fn is_borrow(lifetime: &Lifetime) -> bool {
    lifetime.ident != "static" && lifetime.ident != "async_trait"
}

/// Whether a value of this type visibly contains a borrow. The arguments of a `fn` or a trait such as `Fn` do not count.
fn has_borrow(ty: &Type) -> bool {
    match ty {
        Type::Reference(reference) => reference.lifetime.as_ref().is_none_or(is_borrow),
        Type::Array(array) => has_borrow(&array.elem),
        Type::Group(group) => has_borrow(&group.elem),
        Type::Paren(paren) => has_borrow(&paren.elem),
        Type::Slice(slice) => has_borrow(&slice.elem),
        Type::Tuple(tuple) => tuple.elems.iter().any(has_borrow),
        Type::ImplTrait(ty) => is_bound_by_borrow(&ty.bounds),
        Type::TraitObject(ty) => is_bound_by_borrow(&ty.bounds),
        Type::Path(ty) => {
            let last = ty.path.segments.last();
            last.is_some_and(|last| has_borrowed_argument(&last.arguments))
        }
        _ => false,
    }
}

fn is_bound_by_borrow(bounds: &Punctuated<TypeParamBound, Token![+]>) -> bool {
    let mut bounds = bounds.iter();
    bounds.any(|bound| matches!(bound, TypeParamBound::Lifetime(lifetime) if is_borrow(lifetime)))
}

fn has_borrowed_argument(arguments: &PathArguments) -> bool {
    let PathArguments::AngleBracketed(arguments) = arguments else {
        return false;
    };
    arguments.args.iter().any(|argument| match argument {
        GenericArgument::Lifetime(lifetime) => is_borrow(lifetime),
        GenericArgument::Type(ty) => has_borrow(ty),
        _ => false,
    })
}

/// Whether the whole parameter moves into the body. `cfg` can remove it, a key can consume it first, a pattern can skip
/// its borrowed part, and a future that the user has written captures only what it mentions.
fn body_takes(parameter: &PatType, function: &Function, keys: &Keys) -> bool {
    if parameter.attrs.iter().any(params::is_conditional) {
        return false;
    }

    let pattern = &*parameter.pat;
    let original = params::original_pattern(pattern, &function.body.content());
    let original = original.as_ref().unwrap_or(pattern);
    if !matches!(original, Pat::Wild(_)) && skips_a_part(original.to_token_stream()) {
        return false;
    }

    let names = params::names(original);
    if names.iter().any(|name| keys.has_variable_as_key(name)) {
        return false;
    }

    let mentioned = places(function.body.content());
    let is_mentioned = |name| mentioned.iter().any(|place| place.is_in(name));
    matches!(function.form, Form::Async) || !names.is_empty() && names.iter().all(is_mentioned)
}

/// Whether a pattern contains `_`, `..` or `&`, which copies a value out of its reference.
fn skips_a_part(pattern: TokenStream) -> bool {
    pattern.into_iter().any(|tree| match &tree {
        TokenTree::Group(group) => skips_a_part(group.stream()),
        TokenTree::Ident(name) => name == "_",
        tree => is_punct(tree, '.') || is_punct(tree, '&'),
    })
}
