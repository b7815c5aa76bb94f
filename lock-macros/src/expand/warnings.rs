//! Warns of code that compiles, but cannot do what it says. A macro has no warnings of its own, so it uses a deprecated item.

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::quote_spanned;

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
        warnings.extend(warning("lock_inside_transaction", note, name.span()));
    }
    let text = name.to_string();
    if !text.starts_with('_') && !uses(&all, &text) {
        let note = format!(
            "the body never uses `{name}`, and work through the pool is outside of the transaction: give `{name}` to each query"
        );
        warnings.extend(warning("unused_transaction", &note, name.span()));
        // The compiler would advise `_tx`, which hides the mistake.
        warnings.extend(quote_spanned!(Span::mixed_site()=> let _ = &#name;));
    }
    warnings
}

fn warning(kind: &str, note: &str, position: Span) -> TokenStream {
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

/// A field with this name is no use of the variable. Nor is `let tx = pool.begin()`, which hides it.
fn uses(words: &[String], name: &str) -> bool {
    let uses_in = |words: &[String]| count(words, &[name]) - count(words, &[".", name]);
    let mut statements = words.split(|word| word == ";");
    statements
        .find(|words| uses_in(words) > 0)
        .is_some_and(|first| {
            let declared = count(first, &["let", name]) + count(first, &["let", "mut", name]);
            uses_in(first) > declared || count(first, &["begin", "("]) == 0
        })
}
