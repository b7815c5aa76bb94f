//! Warns of code that compiles, but cannot do what it says. A macro has no warnings of its own, so it causes one of the compiler.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;
use syn::ext::IdentExt;

use crate::args::Options;

/// Returns statements for the beginning of the body, after the declaration of the transaction.
pub(super) fn warnings(options: &Options, body: &TokenStream) -> TokenStream {
    let Some(name) = &options.transaction else {
        return TokenStream::new();
    };
    let mut warnings = TokenStream::new();
    let mut all = Vec::new();
    words(body.clone(), &mut all);
    // Each attribute above this one has left its guard in the body.
    if count(&all, &["__private", ":", ":", "Guard"]) > count(&all, &[".", "permits", "("]) {
        let note = "the lock of the attribute above would end before the commit, so each call fails: move that attribute below this one, or use `keys`";
        warnings.extend(deprecation("lock_inside_transaction", note, name.span()));
    }
    let text = name.unraw().to_string();
    if !text.starts_with('_') && !may_use(&all, &text) {
        // This lint follows `allow` and `expect` at each level, which a macro cannot see. Its only text is the name of the variable.
        let text = text.trim_end_matches('_');
        let note =
            format!("the_body_never_uses_{text}_so_its_queries_are_outside_of_the_transaction");
        let note = Ident::new(&note, name.span());
        warnings.extend(quote_spanned!(Span::mixed_site()=> let #note = &#name;));
    }
    warnings
}

fn deprecation(kind: &str, note: &str, position: Span) -> TokenStream {
    let (declared, used) = (
        Ident::new(kind, Span::call_site()),
        Ident::new(kind, position),
    );
    quote_spanned! {Span::mixed_site()=>
        {
            #[deprecated(note = #note)]
            fn #declared() {}
            #used();
        }
    }
}

/// The tokens as text, with a `(` before those of each group.
fn words(tokens: TokenStream, all: &mut Vec<String>) {
    for tree in tokens {
        if let TokenTree::Group(group) = tree {
            all.push("(".to_owned());
            words(group.stream(), all);
        } else {
            all.push(tree.to_string());
        }
    }
}

fn count(words: &[String], phrase: &[&str]) -> usize {
    let parts = words.windows(phrase.len());
    parts.filter(|part| *part == phrase).count()
}

/// The name may be in a format string, and a macro may generate it. In such cases, the compiler's own warning is exact.
fn may_use(words: &[String], name: &str) -> bool {
    words.iter().any(|word| word.contains(name)) || count(words, &["!", "("]) > 0
}
