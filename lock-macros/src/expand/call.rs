//! Generates the two steps of a call: acquiring the lock, and running the body under it.
//!
//! `expand.rs` shows the expansion for a plain lock. With `remember`, `database = db` and `transaction = tx`, the two
//! steps are, in simplified form:
//!
//! ```text
//! let codec = <Result<u64, Failure> as Storable>::codec();
//! let (store, connection) = match guard.begin(transaction_in(&db, None), &codec).await {
//!     Ok(Begun::Open(open)) => open,
//!     Ok(Begun::Replayed(value)) => return Ok(value),
//!     Err(error) => return FromLockError::from_lock_error(error),
//! };
//! let body = async move {
//!     let mut lent = connection;
//!     let tx = lent.connection();
//!     { BODY }
//! };
//! let outcome = KeptUntilReleased(Ran::output(guard.spawn(store, body, Result::is_ok, codec, error_text).await));
//! ```
//!
//! - Without `transaction`, `begin` gets `results_in(&db)`, or `Nodes` if there is no `database` either.
//! - `spawn` runs the body, stores the outcome and releases the lock in a separate task. It is used for
//!   `on_cancel = finish`, the default with `remember`. Otherwise, `complete` does the same in the caller's task.
//! - With `on_cancel = finish` alone, the lock is acquired like a plain one, and the body is passed to `spawn`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote_spanned;

use syn::Expr;
use syn::spanned::Spanned;

use crate::args::Options;
use crate::returns::Output;
use crate::span::generated_at;

/// The inputs for generating a call. The generated statements expect a `Guard` in `__lock_guard`.
pub(super) struct Call<'a> {
    pub(super) options: &'a Options,
    pub(super) output: &'a Output,
    pub(super) krate: &'a TokenStream,
    pub(super) may_be_handler: bool,
}

impl Call<'_> {
    /// Generates the statements that acquire the lock. They return early on an error or if a stored result is replayed.
    pub(super) fn acquire(&self, not_acquired: &TokenStream) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
        if !self.stores_outcome() {
            return quote_spanned! {mixed=>
                if let #krate::__private::Err(__lock_error) = __lock_guard.acquire().await {
                    return #not_acquired;
                }
            };
        }
        let (codec, replayed) = if self.options.remember.is_some() {
            let stored = self.replayed_value();
            (
                self.codec(),
                quote_spanned!(mixed=> return #krate::__private::Ok(#stored)),
            )
        } else {
            (
                quote_spanned!(mixed=> ()),
                quote_spanned!(mixed=> match __lock_value {}),
            )
        };
        let outcome = self.options.database.as_ref().map_or_else(
            || quote_spanned!(mixed=> #krate::__private::Nodes::NEW),
            |database| self.database_outcome(database),
        );
        let import = self
            .options
            .database
            .as_ref()
            .map(|_| quote_spanned!(mixed=> use #krate::__private::AsDatabase as _;));
        quote_spanned! {mixed=>
            #import
            let __lock_codec = #codec;
            let (__lock_store, __lock_connection) = match __lock_guard.begin(#outcome, &__lock_codec).await {
                #krate::__private::Ok(#krate::__private::Begun::Open(__lock_open)) => __lock_open,
                #krate::__private::Ok(#krate::__private::Begun::Replayed(__lock_value)) => #replayed,
                #krate::__private::Err(__lock_error) => return #not_acquired,
            };
        }
    }

    fn codec(&self) -> TokenStream {
        if self.options.once_per.is_some() {
            self.output.once_per_codec(self.krate)
        } else {
            self.output.codec(self.krate)
        }
    }

    /// Whether a successful call stores its result or commits a transaction.
    fn stores_outcome(&self) -> bool {
        self.options.remember.is_some() || self.options.database.is_some()
    }

    /// Generates the first argument of `Guard::begin` for a call with `database`.
    fn database_outcome(&self, database: &Expr) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
        let at = generated_at(database.span());
        // `&&&&&&&Given(…)` uses autoref specialization to find the pool behind up to five `Deref` steps: see
        // `lock-runtime/src/database/given.rs`. The temporary references are dropped at the end of the match arm, so
        // they take no space in the future.
        let database = quote_spanned! {at=>
            match &(#database) { __lock_given => (&&&&&&&#krate::__private::Given(__lock_given)).__lock_pool() }
        };
        if self.options.transaction.is_none() {
            return quote_spanned!(mixed=> #krate::__private::results_in(#database));
        }
        let isolation = self.options.isolation.as_ref().map_or_else(
            || quote_spanned!(mixed=> #krate::__private::None),
            |level| quote_spanned!(mixed=> #krate::__private::Some(#krate::transaction::Isolation::#level)),
        );
        quote_spanned!(mixed=> #krate::__private::transaction_in(#database, #isolation))
    }

    /// Generates the expression for a replayed result: `__lock_value`, passed through `on_replay` if that is set.
    fn replayed_value(&self) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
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
        let mixed = Span::mixed_site();
        let krate = self.krate;
        let mut is_success = self.is_success();
        if self.options.transaction.is_some() && self.options.once_per.is_none() {
            let check = self.output.check_no_decline(krate);
            is_success = quote_spanned!(mixed=> { #check #is_success });
        }
        if !self.stores_outcome() && !self.options.finishes_on_cancel() {
            return self.run_in_place(outcome, allow, body);
        }
        let arguments = if self.stores_outcome() {
            quote_spanned!(mixed=> __lock_store, __lock_body, |__lock_value| #is_success, __lock_codec)
        } else {
            quote_spanned!(mixed=> #krate::__private::Nodes::NEW, __lock_body, |__lock_value| #is_success, ())
        };
        let ran = if self.options.finishes_on_cancel() {
            let error_text = self.error_text();
            quote_spanned!(mixed=> __lock_guard.spawn(#arguments, #error_text))
        } else {
            quote_spanned!(mixed=> __lock_guard.complete(#arguments))
        };
        // Once its body has run, a transaction never returns another call's result. Omitting `on_replay` here lets that
        // closure use parameters that are moved into the body.
        let on_replay = self.options.on_replay.as_ref();
        let on_replay = on_replay.filter(|_| self.options.transaction.is_none());
        let output = on_replay.map_or_else(
            || quote_spanned!(mixed=> #krate::__private::Ran::output(#ran.await)),
            |on_replay| quote_spanned!(mixed=> #krate::__private::Ran::with_replay(#ran.await, #on_replay)),
        );
        quote_spanned! {mixed=>
            #allow
            let __lock_body = #body;
            let #outcome = #krate::__private::KeptUntilReleased(#output);
        }
    }

    /// Like [`run`](Self::run), for a body that stores nothing and starts in its caller's task.
    fn run_in_place(
        &self,
        outcome: &Ident,
        allow: Option<&TokenStream>,
        body: &TokenStream,
    ) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
        let (body, run) = if self.may_be_handler {
            let error_text = self.error_text();
            (
                quote_spanned!(mixed=> __lock_kind.hold(#body)),
                quote_spanned!(mixed=> __lock_kind.run(&mut __lock_guard, __lock_body, #error_text)),
            )
        } else {
            (
                body.clone(),
                quote_spanned!(mixed=> __lock_guard.run(__lock_body)),
            )
        };
        let ran = quote_spanned! {mixed=>
            #krate::__private::KeptUntilReleased({
                #allow
                let __lock_body = #krate::__private::pin!(#body);
                #run.await
            })
        };
        if !self.options.is_job() {
            return quote_spanned! {mixed=>
                let #outcome = #ran;
                __lock_guard.finish(#outcome.0.is_ok()).await;
            };
        }
        let is_success = self.is_success();
        quote_spanned! {mixed=>
            let mut #outcome = #ran;
            let __lock_succeeded = __lock_guard.judge(&mut #outcome.0, |__lock_value| #is_success);
            __lock_guard.finish(__lock_succeeded).await;
        }
    }

    /// Generates a closure that formats the body's error for the log, and returns `None` for a success.
    fn error_text(&self) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
        // Trait-based dispatch needs a known error type. For a type that is still being inferred, the compiler would
        // pick the `Error` implementation, and fail later if the type does not implement that trait.
        let format = if self.output.may_infer_error() {
            quote_spanned!(mixed=> #krate::fallback::error_text)
        } else {
            quote_spanned!(mixed=> |__lock_error| #krate::__private::ErrorSources::new(__lock_error)
                .__lock_append_to(#krate::__private::ErrorText::new(__lock_error).text()))
        };
        quote_spanned!(mixed=> |__lock_value| #krate::__private::Returned(__lock_value).error().map(#format))
    }

    fn is_success(&self) -> TokenStream {
        let mixed = Span::mixed_site();
        let krate = self.krate;
        let value = quote_spanned!(mixed=> __lock_value);
        if self.options.transaction.is_some() && self.options.remember.is_none() {
            self.output.call(krate, ("Commits", "commits"), value)
        } else if self.stores_outcome() {
            quote_spanned!(mixed=> #krate::__private::core::result::Result::is_ok(#value))
        } else if self.options.is_job() {
            self.output.call(krate, ("JobResult", "is_success"), value)
        } else {
            quote_spanned!(mixed=> #krate::__private::Returned(#value).is_ok())
        }
    }
}
