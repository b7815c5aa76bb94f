//! Registers a function that writes idempotency records to a database, so that the runtime can find a copied or
//! edited result key.

use proc_macro2::{Span, TokenStream};
use quote::quote_spanned;

use crate::args::Args;

/// Generates the builder call that registers the function. Returns `None` if it writes no record, or if its key has no
/// outline.
pub(super) fn register(
    args: &Args,
    name: &TokenStream,
    krate: &TokenStream,
) -> Option<TokenStream> {
    let options = &args.options;
    let has_tick = options.cron.is_some() || options.tick.is_some();
    let has_record = options.remember.is_some() || has_tick && options.transaction.is_some();
    if !has_record || options.database.is_none() {
        return None;
    }

    let mixed = Span::mixed_site();
    let outline = args.keys.stored_outline()?;
    let named = options
        .name
        .is_some()
        .then(|| quote_spanned!(mixed=> .named()));
    let once_per = options
        .once_per
        .map(|_| quote_spanned!(mixed=> .once_per()));
    let manager = options
        .manager
        .as_ref()
        .map(|_| quote_spanned!(mixed=> .with_manager()));
    let transaction = options
        .transaction
        .as_ref()
        .map(|_| quote_spanned!(mixed=> .with_transaction()));
    let location = quote_spanned!(mixed=> #krate::__private::concat!(#krate::__private::file!(), ":", #krate::__private::line!()));
    Some(quote_spanned! {mixed=>
        .registered({
            enum __LockInner {}
            const __LOCK_FUNCTION: #krate::__private::Registered =
                #krate::__private::Registered::new::<__LockInner>(#name, #outline, #krate::__private::module_path!(), #location)
                    #named #once_per #manager #transaction;
            #krate::__private::submit!(__LOCK_FUNCTION);
            &__LOCK_FUNCTION
        })
    })
}
