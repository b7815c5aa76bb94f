//! Turns the attribute's arguments into builder calls on the `LockRequest`.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{ToTokens, quote_spanned};
use syn::spanned::Spanned;

use super::stacked::Earlier;
use crate::args::{Args, OnLost, Time, Wait};
use crate::key::Key;
use crate::span::generated_at;

/// Generates the builder calls that configure the request. Each call has the span of its argument's value, so that type
/// errors point there.
pub(super) fn settings(args: &Args, krate: &TokenStream, earlier: Option<Earlier>) -> TokenStream {
    let options = &args.options;
    let mut settings = TokenStream::new();
    let mut set = |method: &str, position: Span, value: TokenStream| {
        let span = generated_at(position);
        let method = Ident::new(method, span);
        settings.extend(quote_spanned!(span=> .#method(#value)));
    };
    // The span for settings that have no value in the attribute to point at.
    let attribute = args.ttl.as_ref().map_or_else(Span::call_site, Time::span);
    if let Some(ttl) = &args.ttl {
        set("ttl", ttl.span(), time(ttl, krate));
    }
    for (method, value) in [("cron", &options.cron), ("zone", &options.zone)] {
        if let Some(value) = value {
            let borrowed = quote_spanned!(generated_at(value.span())=> &(#value));
            set(method, value.span(), borrowed);
        }
    }
    if let Some(catch_up) = &options.catch_up {
        set("catch_up", catch_up.span(), time(catch_up, krate));
    }
    if let Some(every) = &options.every {
        set("every", every.span(), time(every, krate));
    }
    if let Some(tick) = &options.tick {
        set("tick", tick.span(), tick.to_token_stream());
        if args.keys.as_slice().iter().all(Key::is_fixed) {
            set("with_fixed_key", attribute, TokenStream::new());
        }
    }
    if let Some(remember) = &options.remember {
        set("remember", remember.span(), time(remember, krate));
        if let Some(request) = options.compared_request() {
            set(
                "request",
                request.span(),
                quote_spanned!(generated_at(request.span())=> &(#request)),
            );
        }
        if let Some(position) = options.once_per {
            let once = if options.redis_unused.is_some() {
                quote_spanned!(Span::mixed_site()=> __lock_once.without_redis())
            } else {
                quote_spanned!(Span::mixed_site()=> __lock_once)
            };
            set("for_once_per", position, once);
        }
        if options.lease.is_none() {
            set("without_lease", remember.span(), TokenStream::new());
        }
        if !options.finishes_on_cancel() {
            set("stop_on_cancel", remember.span(), TokenStream::new());
        }
    } else if options.finishes_on_cancel() {
        set("finish_on_cancel", attribute, TokenStream::new());
    }
    if (options.is_job() || options.remember.is_some())
        && let Some(outline) = args.keys.outline()
    {
        set("template", attribute, outline.to_token_stream());
    }
    match &options.wait {
        Wait::OneAttempt => {}
        Wait::AtMost(limit) => set("wait", limit.span(), time(limit, krate)),
        Wait::Forever(position) => set("wait_forever", *position, TokenStream::new()),
    }
    if let OnLost::Continue(position) = options.on_lost {
        let value = quote_spanned!(generated_at(position)=> #krate::OnLost::Continue);
        set("on_lost", position, value);
    }
    if let Some(extend) = &options.extend {
        set("extend", extend.span(), extend.to_token_stream());
    }
    if let Some(max_hold) = &options.max_hold {
        set("max_hold", max_hold.span(), time(max_hold, krate));
    }
    if let Some(min_hold) = &options.hold_at_least {
        set("hold_at_least", min_hold.span(), time(min_hold, krate));
    }
    if let Some(fenced) = &options.fenced {
        set("fenced", fenced.span(), fenced.to_token_stream());
    }
    if let Some(position) = options.background {
        set("release_in_background", position, TokenStream::new());
    }
    if let Some(position) = options.redis_optional {
        set("redis_is_optional", position, TokenStream::new());
    }
    if let Some(permits) = &options.permits {
        set("permits", permits.span(), permits.to_token_stream());
    }
    if let Some(manager) = &options.manager {
        set(
            "manager",
            manager.span(),
            quote_spanned!(generated_at(manager.span())=> &#manager),
        );
    }
    settings.extend(earlier.map(|earlier| stacking(earlier, attribute)));
    settings
}

/// Generates the builder calls for an attribute that wraps earlier ones.
fn stacking(earlier: Earlier, position: Span) -> TokenStream {
    let span = generated_at(position);
    if earlier.is_wrapped {
        return quote_spanned!(span=> .around_other_macro());
    }
    let has_transaction = earlier.has_transaction;
    let job = earlier.is_job.then(|| quote_spanned!(span=> .around_job()));
    quote_spanned!(span=> .around_attribute(#has_transaction) #job)
}

fn time(time: &Time, krate: &TokenStream) -> TokenStream {
    match time {
        Time::Known(known, span) => {
            let millis = u64::try_from(known.as_millis()).unwrap_or(u64::MAX);
            quote_spanned!(generated_at(*span)=> #krate::__private::Duration::from_millis(#millis))
        }
        Time::Expr(value) => value.to_token_stream(),
    }
}
