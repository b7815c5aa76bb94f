//! Analyzes the function's return type, and generates code whose type errors point at that type.

use proc_macro2::{Delimiter, Group, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote_spanned};
use syn::punctuated::Punctuated;
use syn::token::Paren;
use syn::{
    AngleBracketedGenericArguments, Error, GenericArgument, Path, PathArguments, Result,
    ReturnType, Signature, Token, Type, TypeInfer, TypeParamBound, TypeTuple,
};

use crate::item::Form;
use crate::span::{generated_at, moved_to};

/// The type that a guarded function produces when awaited.
pub(crate) struct Output {
    /// The type, with `_` for each part that cannot be named in a function body, such as `impl Trait`. The whole type
    /// is `_` if an alias hides the future's output type.
    ty: Type,
    /// The span of the type's first token. `end` is the span of its last token.
    start: Span,
    end: Span,
}

impl Output {
    /// Extracts the output type from the signature. Rejects `!`, and also `()` if `busy_is_error` is set, which means
    /// that a busy lock must be returned as an error.
    pub(crate) fn new(signature: &Signature, form: &Form, busy_is_error: bool) -> Result<Self> {
        let name = &signature.ident;
        let ReturnType::Type(_, declared) = &signature.output else {
            check_unit(name, name, busy_is_error)?;
            let unit = TypeTuple {
                attrs: Vec::new(),
                paren_token: Paren(name.span()),
                elems: Punctuated::new(),
            };
            return Ok(Self {
                ty: Type::Tuple(unit),
                start: name.span(),
                end: name.span(),
            });
        };
        let output = match form {
            Form::Async => Some(&**declared),
            Form::Future(_) => future_output(declared),
        };
        let visible = output.unwrap_or(declared);
        match output.map(without_parentheses) {
            Some(Type::Never(never)) => {
                return Err(Error::new_spanned(
                    never,
                    format!(
                        "`{name}` never returns, so it would never release its lock: put `#[distributed_lock]` on the function \
                         that it calls in its loop"
                    ),
                ));
            }
            Some(Type::Tuple(tuple)) if tuple.elems.is_empty() => {
                check_unit(name, tuple, busy_is_error)?;
            }
            _ => {}
        }
        let (start, end) = boundary_spans(visible);
        let ty = output.map_or_else(|| inferred(start), without_impl_trait);
        Ok(Self { ty, start, end })
    }

    /// Returns a hygienic span located at the start of the return type.
    pub(crate) fn position(&self) -> Span {
        generated_at(self.start)
    }

    /// Generates a never-taken `return` that sets the body's output type, because an async block has no syntax for a
    /// type annotation. Generates nothing if the whole type is inferred.
    pub(crate) fn type_hint(&self, krate: &TokenStream) -> TokenStream {
        if matches!(self.ty, Type::Infer(_)) {
            return TokenStream::new();
        }
        let ty = &self.ty;
        // Use the return type's span, so that the compiler points there if the body has a different type.
        let return_type = generated_at(self.start);
        let hint = quote_spanned!(return_type=> return __lock_value;);
        quote_spanned! {Span::mixed_site()=>
            if let #krate::__private::Some(__lock_value) =
                #krate::__private::None::<#ty>
            {
                #hint
            }
        }
    }

    /// Whether the error type may be left to inference, because the type has a `_` outside its `Ok` type.
    pub(crate) fn may_infer_error(&self) -> bool {
        let in_value =
            ok_type(&self.ty).map_or(0, |value| count_underscores(value.to_token_stream()));
        count_underscores(self.ty.to_token_stream()) > in_value
    }

    /// Rejects typical web responses that `remember` cannot store: `impl Trait`, and tuples that contain `Json`. This
    /// gives one error where the compiler would report many.
    pub(crate) fn check_storable(&self) -> Result<()> {
        let is_response = |part: &Type| matches!(part, Type::Path(part) if part.path.segments.last().is_some_and(|last| last.ident == "Json"));
        match ok_type(&self.ty).unwrap_or(&self.ty) {
            Type::Infer(_) => {}
            Type::Tuple(parts) if parts.elems.iter().any(is_response) => {}
            _ => return Ok(()),
        }
        Err(Error::new(
            self.start,
            "`remember` cannot store this return type: return `Result<T, E>` or `Result<Json<T>, E>`, and build any other response in the caller",
        ))
    }

    /// Rejects tuples and `Option`, because `transaction` needs a `Result`. Other wrong types are left to the compiler.
    pub(crate) fn check_result(&self) -> Result<()> {
        match without_parentheses(&self.ty) {
            Type::Tuple(_) => {}
            Type::Path(ty)
                if ty
                    .path
                    .segments
                    .last()
                    .is_some_and(|last| last.ident == "Option") => {}
            _ => return Ok(()),
        }
        Err(Error::new(
            self.start,
            "with `transaction`, `Ok` commits and `Err` rolls back: return `Result<T, E>`, where `E: From<LockError>`",
        ))
    }

    /// Rejects the return types that are visibly wrong for `once_per`, or hidden from the macro. Other wrong types are
    /// left to the compiler.
    pub(crate) fn check_decides(&self) -> Result<()> {
        let is_hidden = matches!(ok_type(&self.ty).unwrap_or(&self.ty), Type::Infer(_));
        if !is_hidden && self.check_result().is_ok() {
            return Ok(());
        }
        Err(Error::new(
            self.start,
            "with `once_per`, return `Result<T, E>` or `Result<Json<T>, E>`, where `T` implements `Serialize` and `Deserialize`",
        ))
    }

    /// Generates the codec for `once_per`, and a check that it stores neither a `bool` nor an `Option`.
    pub(crate) fn once_per_codec(&self, krate: &TokenStream) -> TokenStream {
        let at_output = moved_to(self.start, krate);
        let codec = if json_in(&self.ty).is_some() {
            let (ty, json) = (&self.ty, self.codec(krate));
            quote_spanned!(self.position()=> <#ty as #at_output::fallback::DecidesJson<_, _>>::codec(#json))
        } else {
            self.call(krate, ("Decides", "codec"), TokenStream::new())
        };
        quote_spanned! {self.position()=>
            {
                let __lock_codec = #codec;
                let __lock_stored = #at_output::__private::ValueOf::new(&__lock_codec);
                #at_output::__private::check_value(__lock_stored.__lock_kind());
                __lock_stored.__lock_with_variants(__lock_codec)
            }
        }
    }

    /// Generates a check that the output in `__lock_value` is no nested `Result`.
    pub(crate) fn check_no_decline(&self, krate: &TokenStream) -> TokenStream {
        // Behind an alias for the future, the type may not be known yet.
        if matches!(self.ty, Type::Infer(_)) {
            return TokenStream::new();
        }
        let krate = moved_to(self.start, krate);
        quote_spanned!(self.position()=> #krate::fallback::check_commits(#krate::fallback::OutputOf::new(__lock_value).__lock_kind());)
    }

    /// Generates the `Err` for `__lock_error`.
    pub(crate) fn lock_failure(&self, krate: &TokenStream) -> TokenStream {
        let krate = moved_to(self.start, krate);
        quote_spanned!(self.position()=> #krate::__private::Err(#krate::fallback::LockFailure::from_lock_error(__lock_error)))
    }

    /// Generates the codec for `remember`. A web framework's `Json<T>` is not `Deserialize`, so the inner `T` is
    /// stored.
    pub(crate) fn codec(&self, krate: &TokenStream) -> TokenStream {
        if let Type::Infer(_) = self.ty {
            return quote_spanned!(self.position()=> #krate::fallback::Codec::new(|__lock_value| __lock_value, |__lock_value| __lock_value));
        }
        let Some((json, constructor)) = json_in(&self.ty) else {
            return self.call(krate, ("Storable", "codec"), TokenStream::new());
        };
        let krate = moved_to(self.start, krate);
        quote_spanned!(self.position()=> #krate::fallback::Codec::<#json, _>::new(|__lock_json| &__lock_json.0, #constructor))
    }

    /// Generates a call of `function` from the runtime trait `trait_name`, with the output type as `Self`. If the type
    /// does not implement the trait, the compiler's error points at the return type.
    pub(crate) fn call(
        &self,
        krate: &TokenStream,
        (trait_name, function): (&str, &str),
        arguments: TokenStream,
    ) -> TokenStream {
        let start = generated_at(self.start);
        let end = generated_at(self.end);
        let trait_name = Ident::new(trait_name, end);
        let function = Ident::new(function, end);
        let mut arguments = Group::new(Delimiter::Parenthesis, arguments);
        arguments.set_span(end);
        match &self.ty {
            // `Self` has to be inferred. Spread the call's spans so that errors still underline the whole return type.
            Type::Infer(_) => {
                let krate = moved_to(self.start, krate);
                quote_spanned!(end=> #krate::fallback::#trait_name::#function #arguments)
            }
            ty => {
                let krate = moved_to(self.end, krate);
                let open = quote_spanned!(start=> <);
                quote_spanned!(end=> #open #ty as #krate::fallback::#trait_name>::#function #arguments)
            }
        }
    }
}

/// Rejects a function that returns `()` if it has to report a busy lock as an error.
fn check_unit(name: &Ident, position: impl ToTokens, busy_is_error: bool) -> Result<()> {
    if !busy_is_error {
        return Ok(());
    }
    Err(Error::new_spanned(
        position,
        format!(
            "`{name}` returns nothing, so it cannot report that the lock is busy: return `Result<(), E>` where \
             `E: From<LockError>`, or write `on_busy = skip` to return quietly"
        ),
    ))
}

fn count_underscores(tokens: TokenStream) -> usize {
    let count = |tree| match tree {
        TokenTree::Group(group) => count_underscores(group.stream()),
        TokenTree::Ident(word) => usize::from(word == "_"),
        _ => 0,
    };
    tokens.into_iter().map(count).sum()
}

/// Returns the spans of the type's first and last tokens.
fn boundary_spans(ty: &Type) -> (Span, Span) {
    let mut trees = ty.to_token_stream().into_iter();
    let start = trees
        .next()
        .map_or_else(Span::call_site, |tree| tree.span());
    let end = trees.last().map_or(start, |tree| tree.span());
    (start, end)
}

/// Strips parentheses, and the invisible groups that `macro_rules!` adds, from around a type.
fn without_parentheses(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => without_parentheses(&group.elem),
        Type::Paren(paren) => without_parentheses(&paren.elem),
        ty => ty,
    }
}

/// Finds `T` in `impl Future<Output = T>` and in `Pin<Box<dyn Future<Output = T> + …>>`.
fn future_output(ty: &Type) -> Option<&Type> {
    let bounds = match without_parentheses(ty) {
        Type::ImplTrait(ty) => &ty.bounds,
        Type::TraitObject(ty) => &ty.bounds,
        Type::Path(ty) => {
            return arguments(&ty.path)?
                .args
                .iter()
                .find_map(|argument| match argument {
                    GenericArgument::Type(inner) => future_output(inner),
                    _ => None,
                });
        }
        _ => return None,
    };
    bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else {
            return None;
        };
        arguments(&bound.path)?
            .args
            .iter()
            .find_map(|argument| match argument {
                GenericArgument::AssocType(output) if output.ident == "Output" => Some(&output.ty),
                _ => None,
            })
    })
}

/// Returns the first type argument, which is `T` in `Result<T, E>`. The type's name is not checked, because it may be
/// an alias.
fn ok_type(ty: &Type) -> Option<&Type> {
    let Type::Path(result) = without_parentheses(ty) else {
        return None;
    };
    match arguments(&result.path)?.args.first()? {
        GenericArgument::Type(value) => Some(without_parentheses(value)),
        _ => None,
    }
}

/// Finds `Json<T>` in `Result<Json<T>, E>` or `ResultAlias<Json<T>>`. Also returns its path without `<T>`.
fn json_in(ty: &Type) -> Option<(&Path, Path)> {
    let Type::Path(json) = ok_type(ty)? else {
        return None;
    };
    arguments(&json.path)?;
    let mut constructor = json.path.clone();
    let last = constructor
        .segments
        .last_mut()
        .filter(|last| last.ident == "Json")?;
    last.arguments = PathArguments::None;
    Some((&json.path, constructor))
}

/// Returns the generic arguments of the path's last segment.
fn arguments(path: &Path) -> Option<&AngleBracketedGenericArguments> {
    match &path.segments.last()?.arguments {
        PathArguments::AngleBracketed(arguments) => Some(arguments),
        _ => None,
    }
}

fn inferred(position: Span) -> Type {
    let underscore_token = Token![_](generated_at(position));
    Type::Infer(TypeInfer {
        attrs: Vec::new(),
        underscore_token,
    })
}

/// Returns the type with `_` in place of each `impl Trait`, which cannot be written in a function body.
fn without_impl_trait(ty: &Type) -> Type {
    let start = boundary_spans(ty).0;
    syn::parse2(replace_impl_trait(ty.to_token_stream())).unwrap_or_else(|_| inferred(start))
}

/// Replaces each `impl Trait` by `_`. An `impl Trait` ends at a comma, at an array's `;`, or at the enclosing `>`.
fn replace_impl_trait(tokens: TokenStream) -> TokenStream {
    let mut replaced = TokenStream::new();
    let mut depth = 0_usize;
    let mut in_impl = false;
    let mut is_arrow = false;
    for tree in tokens {
        let symbol = match &tree {
            TokenTree::Punct(punct) => punct.as_char(),
            _ => ' ',
        };
        if in_impl && depth == 0 && (matches!(symbol, ',' | ';') || (symbol == '>' && !is_arrow)) {
            in_impl = false;
        }
        if in_impl {
            match symbol {
                '<' => depth += 1,
                '>' if !is_arrow => depth -= 1,
                _ => {}
            }
        } else if matches!(&tree, TokenTree::Ident(word) if word == "impl") {
            in_impl = true;
            inferred(tree.span()).to_tokens(&mut replaced);
        } else if let TokenTree::Group(group) = tree {
            let mut rebuilt = Group::new(group.delimiter(), replace_impl_trait(group.stream()));
            rebuilt.set_span(group.span());
            replaced.extend([TokenTree::from(rebuilt)]);
        } else {
            replaced.extend([tree]);
        }
        is_arrow = symbol == '-' || symbol == '=';
    }
    replaced
}
