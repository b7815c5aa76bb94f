//! Moves the parameters into the guarded body, so that they are dropped before the lock is released.
//!
//! An `async move` block takes only what it mentions. So the body begins with `let _ = &name;` for each parameter. That
//! copies nothing, and counts as a use: the compiler does not report unused parameters of guarded functions.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, FnArg, Ident, Lifetime, Local, Pat, PatIdent, ReceiverKind, Result,
    Signature, Type,
};

use crate::span::generated_at;

/// A name that a parameter binds.
struct Binding<'a> {
    /// The attributes of the parameter, and of the field in a pattern.
    attrs: Vec<&'a Attribute>,
    name: &'a Ident,
    mutable: bool,
}

/// Gives every `_` parameter a name: a value without a name cannot be moved into the body.
pub(crate) fn name_wildcards(signature: &mut Signature) {
    for (position, input) in signature.inputs.iter_mut().enumerate() {
        let FnArg::Typed(input) = input else { continue };
        if let Pat::Wild(wildcard) = &*input.pat {
            let span = generated_at(wildcard.span());
            *input.pat = Pat::Ident(PatIdent {
                attrs: Vec::new(),
                by_ref: None,
                mutability: None,
                ident: format_ident!("_{position}", span = span),
                subpat: None,
            });
        }
    }
}

/// Does the same as [`captures`] for the parameters that these statements bind.
pub(crate) fn captures_of(parameters: &[Local], is_moved: impl Fn(&Ident) -> bool) -> TokenStream {
    let mut found = Vec::new();
    for parameter in parameters {
        let attrs: Vec<_> = parameter.attrs.iter().collect();
        collect(&parameter.pat, &attrs, &mut found);
    }
    let mentions = found
        .into_iter()
        .rev()
        .filter(|binding| !is_moved(binding.name))
        .map(|binding| mention(binding.name, binding.attrs.into_iter()));
    mentions.collect()
}

/// Mentions every parameter that was not moved into the key.
pub(crate) fn captures(signature: &Signature, is_moved: impl Fn(&Ident) -> bool) -> TokenStream {
    let mut mentions = Vec::new();
    if let Some(receiver) = signature.receiver()
        && !matches!(receiver.kind, ReceiverKind::Reference(..))
    {
        mentions.push(mention(&receiver.self_token.into(), receiver.attrs.iter()));
    }
    for Binding { attrs, name, .. } in bindings(signature) {
        if !is_moved(name) {
            mentions.push(mention(name, attrs.into_iter()));
        }
    }
    // An async block drops its values in the order in which it mentions them. A function drops its parameters in
    // reverse order.
    mentions.reverse();
    quote!(#(#mentions)*)
}

fn mention<'a>(name: &Ident, attrs: impl Iterator<Item = &'a Attribute>) -> TokenStream {
    // These attributes decide whether the parameter exists.
    let attrs =
        attrs.filter(|attr| attr.path().is_ident("cfg") || attr.path().is_ident("cfg_attr"));
    // Clippy reports the use of a name that begins with an underscore.
    let allowed = name
        .to_string()
        .starts_with('_')
        .then(|| quote_spanned!(Span::mixed_site()=> #[allow(clippy::used_underscore_binding)]));
    quote_spanned!(Span::mixed_site()=> #(#attrs)* #allowed let _ = &#name;)
}

/// Whether a parameter is `mut`.
pub(crate) fn has_mutable(signature: &Signature) -> bool {
    signature
        .receiver()
        .is_some_and(|receiver| receiver.mutability.is_some())
        || bindings(signature).iter().any(|binding| binding.mutable)
}

/// Returns an error if the lease or the transaction has the name of a parameter, which it would hide.
pub(crate) fn check_name(signature: &Signature, name: &Ident, of: &str) -> Result<()> {
    let mut bindings = bindings(signature).into_iter();
    if bindings.all(|binding| binding.name != name) {
        return Ok(());
    }
    Err(Error::new(
        name.span(),
        format!("`{name}` is already the name of a parameter: give the {of} another name"),
    ))
}

/// Returns an error for each borrowed parameter. A body that runs in a task of its own can outlive it.
pub(crate) fn check_owned(signature: &Signature, argument: &str) -> Result<()> {
    let is_short =
        |lifetime: Option<&Lifetime>| lifetime.is_none_or(|lifetime| lifetime.ident != "static");
    let is_borrowed =
        |ty: &Type| matches!(ty, Type::Reference(ty) if is_short(ty.lifetime.as_ref()));
    let errors = signature.inputs.iter().filter_map(|input| {
        let way_out = match input {
            FnArg::Receiver(receiver) => match &receiver.kind {
                ReceiverKind::Reference(_, lifetime, _) => is_short(lifetime.as_ref()),
                ReceiverKind::Typed(_, ty) => is_borrowed(ty),
                _ => false,
            }.then_some("`self`: write `self: Arc<Self>`, or move the body to a function with owned parameters"),
            FnArg::Typed(input) => is_borrowed(&input.ty).then_some("this parameter: pass an owned value, such as a `String`, a clone or an `Arc`"),
        }?;
        let problem = format!("with `{argument}`, the body can outlive its caller, so it cannot borrow {way_out}");
        Some(Error::new_spanned(input, problem))
    });
    errors
        .reduce(|mut all, error| {
            all.combine(error);
            all
        })
        .map_or(Ok(()), Err)
}

fn bindings(signature: &Signature) -> Vec<Binding<'_>> {
    let mut found = Vec::new();
    for input in &signature.inputs {
        if let FnArg::Typed(input) = input {
            collect(
                &input.pat,
                &input.attrs.iter().collect::<Vec<_>>(),
                &mut found,
            );
        }
    }
    found
}

/// Collects the names that a pattern binds.
fn collect<'a>(pattern: &'a Pat, attrs: &[&'a Attribute], found: &mut Vec<Binding<'a>>) {
    let mut each = |patterns: &mut dyn Iterator<Item = &'a Pat>| {
        patterns.for_each(|pattern| collect(pattern, attrs, found));
    };
    match pattern {
        Pat::Ident(binding) => {
            found.push(Binding {
                attrs: attrs.to_vec(),
                name: &binding.ident,
                mutable: binding.mutability.is_some(),
            });
            if let Some((_, inner)) = &binding.subpat {
                collect(inner, attrs, found);
            }
        }
        // All cases bind the same names.
        Pat::Or(cases) => each(&mut cases.cases.iter().take(1)),
        Pat::Paren(inner) => collect(&inner.pat, attrs, found),
        Pat::Reference(inner) => collect(&inner.pat, attrs, found),
        Pat::Slice(slice) => each(&mut slice.elems.iter()),
        Pat::Tuple(tuple) => each(&mut tuple.elems.iter()),
        Pat::TupleStruct(tuple) => each(&mut tuple.elems.iter()),
        Pat::Struct(fields) => {
            for field in &fields.fields {
                let attrs: Vec<_> = attrs.iter().copied().chain(&field.attrs).collect();
                collect(&field.pat, &attrs, found);
            }
        }
        _ => {}
    }
}
