//! Generates the two steps of a call: it acquires the lock, and runs the body under it.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;

use syn::Expr;
use syn::spanned::Spanned;

use crate::args::Options;
use crate::returns::Output;
use crate::span::generated_at;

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
        if let Some(database) = &self.options.database {
            return self.begin(database, not_acquired);
        }
        if self.options.remember.is_some() {
            let stored = self.stored();
            let codec = self.output.codec(krate);
            return quote_spanned! {Span::mixed_site()=>
                let __lock_codec = #codec;
                match __lock_guard.recall(&__lock_codec).await {
                    #krate::__private::Ok(#krate::__private::None) => {}
                    #krate::__private::Ok(#krate::__private::Some(__lock_value)) => return #krate::__private::Ok(#stored),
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

    /// The same for a transaction. They declare `__lock_transaction` and `__lock_connection`.
    fn begin(&self, database: &Expr, not_acquired: &TokenStream) -> TokenStream {
        let (mixed, krate) = (Span::mixed_site(), self.krate);
        let database = quote_spanned!(generated_at(database.span())=> &(#database));
        let isolation = self.options.isolation.as_ref().map_or_else(
            || quote_spanned!(mixed=> #krate::__private::None),
            |level| quote_spanned!(mixed=> #krate::__private::Some(#krate::transaction::Isolation::#level)),
        );
        if self.options.remember.is_none() {
            return quote_spanned! {mixed=>
                let __lock_codec = ();
                let (__lock_transaction, __lock_connection) = match __lock_guard.begin(#database, #isolation).await {
                    #krate::__private::Ok(__lock_open) => __lock_open,
                    #krate::__private::Err(__lock_error) => return #not_acquired,
                };
            };
        }
        let (codec, stored) = (self.output.codec(krate), self.stored());
        quote_spanned! {mixed=>
            let __lock_codec = #codec;
            let (__lock_transaction, __lock_connection) = match __lock_guard.recall_or_begin(&__lock_codec, #database, #isolation).await {
                #krate::__private::Ok(#krate::transaction::Begun::Open(__lock_open)) => __lock_open,
                #krate::__private::Ok(#krate::transaction::Begun::Stored(__lock_value)) => return #krate::__private::Ok(#stored),
                #krate::__private::Err(__lock_error) => return #not_acquired,
            };
        }
    }

    /// Returns the answer for the stored value in `__lock_value`.
    fn stored(&self) -> TokenStream {
        let (mixed, krate) = (Span::mixed_site(), self.krate);
        self.options.on_replay.as_ref().map_or_else(
            || quote_spanned!(mixed=> __lock_value),
            |on_replay| quote_spanned!(mixed=> #krate::__private::replay(__lock_value, #on_replay)),
        )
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
        let plain = |outcome: TokenStream| {
            self.options.on_replay.as_ref().map_or_else(
                || quote_spanned!(mixed=> #krate::Remembered::plain(#outcome)),
                |on_replay| quote_spanned!(mixed=> #krate::Remembered::replayed(#outcome, #on_replay)),
            )
        };
        let has_transaction = self.options.transaction.is_some();
        let whole = match (self.options.remember.is_some(), self.options.finishes()) {
            (_, true) if has_transaction => Some(
                quote_spanned!(mixed=> __lock_transaction.spawn(__lock_guard, __lock_body, __lock_codec, #error_text).await),
            ),
            (_, false) if has_transaction => Some(
                quote_spanned!(mixed=> __lock_transaction.run(__lock_guard, __lock_body, __lock_codec).await),
            ),
            (true, true) => Some(plain(
                quote_spanned!(mixed=> __lock_guard.spawn_and_store(__lock_body, __lock_codec, #error_text).await),
            )),
            (true, false) => Some(plain(
                quote_spanned!(mixed=> __lock_guard.run_and_store(__lock_body, __lock_codec).await),
            )),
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
