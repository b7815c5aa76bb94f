//! Generates the two steps of a call: it acquires the lock, and runs the body under it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;

use crate::args::Options;
use crate::returns::Output;

/// A call whose guard is in `__lock_guard`.
pub(super) struct Call<'a> {
    pub(super) options: &'a Options,
    pub(super) output: &'a Output,
    pub(super) krate: &'a TokenStream,
}

impl Call<'_> {
    /// Returns the statements that leave the function, unless the body has to run.
    pub(super) fn acquire(&self, not_acquired: &TokenStream) -> TokenStream {
        let krate = self.krate;
        if self.options.remember.is_some() {
            let codec = self.output.codec(krate);
            return quote_spanned! {Span::mixed_site()=>
                let __lock_codec = #codec;
                match __lock_guard.recall(&__lock_codec).await {
                    #krate::__private::Ok(#krate::__private::None) => {}
                    #krate::__private::Ok(#krate::__private::Some(__lock_value)) => return #krate::__private::Ok(__lock_value),
                    #krate::__private::Err(__lock_error) => return #not_acquired,
                }
            };
        }
        quote_spanned! {Span::mixed_site()=>
            if let #krate::__private::Err(__lock_error) = __lock_guard.acquire().await {
                return #not_acquired;
            }
        }
    }

    /// Returns the statements that run the body, release the lock, and declare `outcome`.
    pub(super) fn run(
        &self,
        outcome: &Ident,
        allow: Option<&TokenStream>,
        body: &TokenStream,
    ) -> TokenStream {
        let (mixed, krate) = (Span::mixed_site(), self.krate);
        let (is_success, error_text) = (self.is_success(), self.error_text());
        let whole = match (self.options.remember.is_some(), self.options.finishes()) {
            (true, true) => Some(
                quote_spanned!(mixed=> #krate::Remembered::plain(__lock_guard.spawn_and_store(__lock_body, __lock_codec, #error_text).await)),
            ),
            (true, false) => Some(
                quote_spanned!(mixed=> #krate::Remembered::plain(__lock_guard.run_and_store(__lock_body, __lock_codec).await)),
            ),
            (false, true) => Some(quote_spanned! {mixed=>
                __lock_guard.spawn(
                    __lock_body,
                    |__lock_value| #is_success,
                    |__lock_value| #krate::__private::Returned(__lock_value).error().map(#error_text),
                ).await
            }),
            (false, false) => None,
        };
        if let Some(whole) = whole {
            return quote_spanned! {mixed=>
                #allow
                let __lock_body = #body;
                let #outcome = #krate::__private::KeptUntilReleased(#whole);
            };
        }
        let success = self.options.is_job().then(|| {
            quote_spanned! {mixed=>
                if let #krate::__private::Ok(__lock_value) = &#outcome.0 {
                    __lock_guard.ended(#is_success);
                }
            }
        });
        quote_spanned! {mixed=>
            let #outcome = #krate::__private::KeptUntilReleased({
                #allow
                let __lock_body = #krate::__private::pin!(#body);
                __lock_guard.run(__lock_body).await
            });
            #success
            __lock_guard.finish().await;
        }
    }

    /// Returns a function that turns the error of the body into text.
    fn error_text(&self) -> TokenStream {
        let (mixed, krate) = (Span::mixed_site(), self.krate);
        // If the compiler does not know the type yet, it chooses `Display`, and fails later if the type lacks it.
        if self.output.may_infer_error() {
            quote_spanned!(mixed=> #krate::fallback::error_text)
        } else {
            quote_spanned!(mixed=> |__lock_error| #krate::__private::ErrorText::new(__lock_error).text())
        }
    }

    fn is_success(&self) -> TokenStream {
        let (mixed, krate) = (Span::mixed_site(), self.krate);
        let value = quote_spanned!(mixed=> __lock_value);
        if self.options.is_job() {
            self.output.call(krate, ("JobResult", "is_success"), value)
        } else {
            quote_spanned!(mixed=> #krate::__private::Returned(#value).is_ok())
        }
    }
}
