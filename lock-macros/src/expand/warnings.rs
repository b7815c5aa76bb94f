//! Warns about misuses of `transaction` that still compile. A procedural macro cannot emit warnings on stable Rust, so
//! this module generates code that triggers compiler lints.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;
use syn::ext::IdentExt;

use crate::args::Options;
use crate::groups::words;

/// Generates the statements that trigger the warnings. They go at the start of the body, after the transaction's
/// binding.
pub(super) fn warnings(options: &Options, body: &TokenStream) -> TokenStream {
    let Some(name) = &options.transaction else {
        return TokenStream::new();
    };
    let mut warnings = TokenStream::new();
    let all = words(body.clone());
    // Each attribute above this one has already expanded to a `Guard` in the body. Semaphores are exempt from the
    // warning.
    if count(&all, &["__private", ":", ":", "Guard"]) > count(&all, &[".", "permits", "("]) {
        let note = "the lock of the attribute above would end before the commit, so each call fails: move that attribute below this one, or use `keys`";
        warnings.extend(deprecation("lock_inside_transaction", note, name.span()));
    }
    let text = name.unraw().to_string();
    if !text.starts_with('_') && !may_use(&all, &text) {
        // Trigger `unused_variables`, which respects `allow` and `expect` in enclosing scopes that a macro cannot see.
        // That lint prints only the variable's name, so the name carries the message.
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

fn count(words: &[String], phrase: &[&str]) -> usize {
    let parts = words.windows(phrase.len());
    parts.filter(|part| *part == phrase).count()
}

/// Whether the body might use the variable `name`. Any substring match or macro call counts, because the name could be
/// in a format string or be generated. Those cases are left to the compiler's own unused-variable warning.
fn may_use(words: &[String], name: &str) -> bool {
    words.iter().any(|word| word.contains(name)) || count(words, &["!", "("]) > 0
}
