//! Moves the parameters into the guarded body, so that they are dropped before the lock is released.
//!
//! An `async move` block captures only the variables that it mentions, so the body starts with `let _ = &name;` for
//! each parameter to be moved. That statement copies nothing, but it counts as a use, so the compiler does not report
//! unused parameters in guarded functions.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{
    Attribute, Block, Error, Expr, FnArg, Ident, Lifetime, Local, Pat, PatIdent, ReceiverKind,
    Result, Signature, Stmt, Type,
};

use crate::item::{Form, Function};
use crate::span::generated_at;

/// A variable bound by a parameter's pattern.
struct Binding<'a> {
    /// The attributes on the parameter and on any struct pattern fields that enclose the variable.
    attrs: Vec<&'a Attribute>,
    name: &'a Ident,
    mutable: bool,
}

/// `self`, or a variable that a parameter binds.
pub(crate) struct Variable {
    /// The attributes for a statement that uses the variable.
    pub(crate) attrs: TokenStream,
    pub(crate) name: Ident,
}

impl Variable {
    pub(crate) fn is(&self, name: &Ident) -> bool {
        self.name.unraw() == name.unraw()
    }
}

/// Returns `self` and the variables of all parameters, in the order in which the user has written them.
pub(crate) fn variables(function: &Function) -> Vec<Variable> {
    let variable = |name: &Ident, attrs: &[&Attribute]| Variable {
        attrs: use_attributes(name, attrs.iter().copied()),
        name: name.clone(),
    };
    let mut found = Vec::new();
    if let Some(receiver) = function.signature.receiver() {
        let attrs: Vec<_> = receiver.attrs.iter().collect();
        found.push(variable(&receiver.self_token.into(), &attrs));
    }
    for binding in bindings(&function.signature) {
        let originals = match &function.form {
            Form::Future(future) if binding.name.to_string().starts_with("__arg") => {
                original_bindings(&binding, &future.parameters)
            }
            _ => vec![binding],
        };
        found.extend(originals.iter().map(|it| variable(it.name, &it.attrs)));
    }
    found
}

/// Returns the variables of a pattern that `#[async_trait]` has replaced with a name such as `__arg1`. It restores the
/// pattern with `let PATTERN = { let __arg1 = __arg1; __arg1 };`.
fn original_bindings<'a>(renamed: &Binding<'a>, parameters: &'a [Local]) -> Vec<Binding<'a>> {
    let mut found = Vec::new();
    if let Some(local) = parameters.iter().find(|it| restores(it, renamed.name)) {
        collect(&local.pat, &renamed.attrs, &mut found);
    }
    found
}

fn restores(local: &Local, renamed: &Ident) -> bool {
    match local.init.as_ref().map(|init| &*init.expr) {
        Some(Expr::Block(value)) => matches!(
            value.block.stmts.last(),
            Some(Stmt::Expr(Expr::Path(path), _)) if path.path.is_ident(renamed)
        ),
        _ => false,
    }
}

/// If `#[async_trait]` has replaced a parameter's pattern with a name, finds that pattern at any depth of `body`.
pub(crate) fn original_pattern(parameter: &Pat, body: &TokenStream) -> Option<Pat> {
    let renamed = match parameter {
        Pat::Ident(name) if name.ident.to_string().starts_with("__arg") => &name.ident,
        _ => return None,
    };
    for statement in Block::parse_within.parse2(body.clone()).unwrap_or_default() {
        if let Stmt::Local(local) = statement
            && restores(&local, renamed)
        {
            return Some(local.pat);
        }
    }
    body.clone().into_iter().find_map(|tree| match tree {
        TokenTree::Group(group) => original_pattern(parameter, &group.stream()),
        _ => None,
    })
}

/// Returns a variable that [`variables`] misses, because another macro has wrapped the statement that restores its
/// pattern.
pub(crate) fn hidden_variable(function: &Function) -> Option<Ident> {
    let Form::Future(future) = &function.form else {
        return None;
    };
    function.signature.inputs.iter().find_map(|input| {
        let FnArg::Typed(parameter) = input else {
            return None;
        };
        let pattern = original_pattern(&parameter.pat, &future.block.content())?;
        names(&pattern).into_iter().next()
    })
}

/// Returns the names that a pattern binds.
pub(crate) fn names(pattern: &Pat) -> Vec<Ident> {
    let mut found = Vec::new();
    collect(pattern, &[], &mut found);
    found.iter().map(|binding| binding.name.clone()).collect()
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

/// Like [`captures`], for the parameters that `#[async_trait]` rebinds in `let` statements.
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

/// Generates `let _ = &name;` for each parameter, so that the body captures it. Skips `&self`, `&mut self` and
/// parameters that were moved into a key.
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
    // Preserve the usual drop order: a function drops its parameters last to first, while an async block drops its
    // captures in order of first use.
    mentions.reverse();
    quote!(#(#mentions)*)
}

fn mention<'a>(name: &Ident, attrs: impl Iterator<Item = &'a Attribute>) -> TokenStream {
    let attrs = use_attributes(name, attrs);
    quote_spanned!(Span::mixed_site()=> #attrs let _ = &#name;)
}

/// Whether the attribute can remove its parameter.
pub(crate) fn is_conditional(attr: &Attribute) -> bool {
    attr.path().is_ident("cfg") || attr.path().is_ident("cfg_attr")
}

/// Returns the attributes for a statement that uses a parameter.
fn use_attributes<'a>(name: &Ident, attrs: impl Iterator<Item = &'a Attribute>) -> TokenStream {
    let attrs = attrs.filter(|attr| is_conditional(attr));
    // Clippy reports the use of a name that begins with an underscore.
    let allowed = name
        .to_string()
        .starts_with('_')
        .then(|| quote_spanned!(Span::mixed_site()=> #[allow(clippy::used_underscore_binding)]));
    quote!(#(#attrs)* #allowed)
}

/// Whether any parameter is declared `mut`.
pub(crate) fn has_mutable(signature: &Signature) -> bool {
    signature
        .receiver()
        .is_some_and(|receiver| receiver.mutability.is_some())
        || bindings(signature).iter().any(|binding| binding.mutable)
}

/// Returns an error if the name of the lease or transaction would shadow a parameter.
pub(crate) fn check_name(signature: &Signature, name: &Ident, kind: &str) -> Result<()> {
    let mut bindings = bindings(signature).into_iter();
    if bindings.all(|binding| binding.name != name) {
        return Ok(());
    }
    Err(Error::new(
        name.span(),
        format!("`{name}` is already the name of a parameter: give the {kind} another name"),
    ))
}

/// Returns an error for each parameter that is a non-`'static` reference, because a body in a spawned task can outlive
/// the borrow.
pub(crate) fn check_owned(signature: &Signature, argument: &str) -> Result<()> {
    let is_non_static =
        |lifetime: Option<&Lifetime>| lifetime.is_none_or(|lifetime| lifetime.ident != "static");
    let is_borrowed =
        |ty: &Type| matches!(ty, Type::Reference(ty) if is_non_static(ty.lifetime.as_ref()));
    let errors = signature.inputs.iter().filter_map(|input| {
        let advice = match input {
            FnArg::Receiver(receiver) => match &receiver.kind {
                ReceiverKind::Reference(_, lifetime, _) => is_non_static(lifetime.as_ref()),
                ReceiverKind::Typed(_, ty) => is_borrowed(ty),
                _ => false,
            }.then_some("`self`: write `self: Arc<Self>`, or move the body to a function with owned parameters"),
            FnArg::Typed(input) => is_borrowed(&input.ty).then_some("this parameter: pass an owned value, such as a `String`, a clone or an `Arc`"),
        }?;
        let problem = format!("with `{argument}`, the body can outlive its caller, so it cannot borrow {advice}");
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
        // All alternatives of an or-pattern bind the same names, so the first is enough.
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
