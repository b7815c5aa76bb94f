//! Generates the guarded function.

mod call;

use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;

use crate::args::{Args, InvalidArgs, OnBusy, OnLost, Options, Time, Wait};
use crate::groups::with_visible_groups_before_body;
use crate::item::{Braces, Form, Function, Future};
use crate::params;
use crate::returns::Output;
use crate::span::{generated_at, moved_to};
use crate::unguarded::without_lock;

use self::call::Call;

/// Expands the attribute. After an error, the item is generated without its lock, so that the rest of the file still
/// compiles.
pub(crate) fn attribute(arguments: &TokenStream, item: &TokenStream) -> TokenStream {
    let function: Function = match syn::parse2(with_visible_groups_before_body(item)) {
        Ok(function) => function,
        Err(error) => {
            let error = error.into_compile_error();
            return quote!(#error #item);
        }
    };
    match check(arguments, &function) {
        Ok((args, output)) => expand(&args, function, &output),
        Err(invalid) => {
            let errors = invalid.errors.to_compile_error();
            let item = without_lock(function, &invalid);
            quote!(#errors #item)
        }
    }
}

fn check(arguments: &TokenStream, function: &Function) -> Result<(Args, Output), InvalidArgs> {
    let signature = &function.signature;
    let args = Args::parse(arguments.clone(), signature.fn_token.span);
    let can_fail = args.as_ref().is_ok_and(|args| {
        matches!(args.options.on_busy, OnBusy::Error) && args.options.on_error.is_none()
    });
    let output = Output::new(signature, &function.form, can_fail).and_then(|output| {
        let remembers = args
            .as_ref()
            .is_ok_and(|args| args.options.remember.is_some());
        if remembers && matches!(function.form, Form::Async) {
            output.check_storable()?;
        }
        if args
            .as_ref()
            .is_ok_and(|args| args.options.transaction.is_some())
        {
            output.check_result()?;
        }
        Ok(output)
    });
    let lease = match &args {
        Ok(args) => &args.options.lease,
        Err(invalid) => &invalid.lease,
    };
    let lease = lease.as_ref().map_or(Ok(()), |lease| {
        params::check_name(signature, lease, "lease")
    });
    let parameters = lease.and_then(|()| {
        args.as_ref().map_or(Ok(()), |args| {
            check_task(args, function)?;
            check_no_return(args, function)?;
            args.options.transaction.as_ref().map_or(Ok(()), |name| {
                params::check_name(signature, name, "transaction")
            })
        })
    });
    match (args, output, parameters) {
        (Ok(args), Ok(output), Ok(())) => Ok((args, output)),
        (args, output, parameters) => Err(InvalidArgs::new(args, [output.err(), parameters.err()])),
    }
}

/// Checks the parameters of a body that runs in a task of its own.
fn check_task(args: &Args, function: &Function) -> syn::Result<()> {
    // Statements before the future can make owned values for it.
    let can_clone = matches!(&function.form, Form::Future(future) if !future.before.is_empty());
    if can_clone || !args.options.finishes() {
        return Ok(());
    }
    let argument = if args.options.on_cancel.is_some() {
        "on_cancel = finish"
    } else {
        "remember"
    };
    params::check_owned(&function.signature, argument)
}

/// Finds `lease.point_of_no_return` in a function that cannot have a mark.
fn check_no_return(args: &Args, function: &Function) -> syn::Result<()> {
    fn find(lease: &Ident, tokens: TokenStream) -> Option<Ident> {
        let trees: Vec<_> = tokens.into_iter().collect();
        let here = trees.windows(3).find_map(|call| match call {
            [
                TokenTree::Ident(name),
                TokenTree::Punct(_),
                TokenTree::Ident(method),
            ] if name == lease && method == "point_of_no_return" => Some(method.clone()),
            _ => None,
        });
        here.or_else(|| {
            trees.iter().find_map(|tree| match tree {
                TokenTree::Group(group) => find(lease, group.stream()),
                _ => None,
            })
        })
    }
    let options = &args.options;
    let problem = match &options.remember {
        None => {
            "`point_of_no_return` needs `remember`, which says how long its mark lasts: add `remember = \"24h\"`"
        }
        Some(_) if !options.finishes() => {
            "after `point_of_no_return`, the body has to reach its end: remove `on_cancel = stop`"
        }
        Some(_) => return Ok(()),
    };
    let call = options
        .lease
        .as_ref()
        .and_then(|lease| find(lease, function.body.block().stream()));
    call.map_or(Ok(()), |method| {
        Err(syn::Error::new(method.span(), problem))
    })
}

// A simplified example. The real output is in `tests/expansions`.
//
// ```text
// Input:
//     #[distributed_lock(key = "order:{order.id}", ttl = "8s", lease = lease)]
//     async fn pay(&self, order: Order, _: Permit) -> Result<u64, Failure> { BODY }
//
// Output:
//     async fn pay(&self, order: Order, _2: Permit) -> Result<u64, Failure> {
//         let name = concat!(module_path!(), "::", "pay");
//         let keys = [IntoKey::into_key(format!("order:{0}", order.id))];
//         let request = request(name, keys).ttl(Duration::from_millis(8000));
//         let mut guard = Guard::new(request);
//         if let Err(error) = guard.acquire().await {
//             return <Result<u64, Failure> as FromLockError>::from_lock_error(error);
//         }
//         let outcome = KeptUntilReleased({
//             let body = pin!(async move {
//                 if let Some(value) = None::<Result<u64, Failure>> {
//                     return value;
//                 }
//                 let _ = &_2;
//                 let _ = &order;
//                 let lease = running_lease();
//                 let lease: &Lease = &*lease;
//                 { BODY }
//             });
//             guard.run(body).await
//         });
//         guard.finish().await;
//         return match outcome.0 {
//             Ok(value) => value,
//             Err(error) => <Result<u64, Failure> as FromLockError>::from_lock_error(error),
//         };
//     }
// ```
//
// - The guard is declared first, so it is dropped last. The lock outlives the body and the parameters.
// - The keys have their own statement. Otherwise their temporary values would live until the end of the function.
// - All local variables are hygienic. They also have the prefix `__lock_`, because a pattern could otherwise match a
//   constant of the same name.
fn expand(args: &Args, function: Function, output: &Output) -> TokenStream {
    let Function {
        attrs,
        vis,
        mut signature,
        inner_attrs,
        body,
        form,
    } = function;
    let name = signature.ident.unraw().to_string();
    let statements = match form {
        Form::Async => {
            params::name_wildcards(&mut signature);
            let content = GuardedBody {
                // If only `Drop` reads an assigned parameter, the compiler reports the assignment by mistake.
                allow: params::has_mutable(&signature)
                    .then(|| quote_spanned!(Span::mixed_site()=> #[allow(unused_assignments)])),
                move_token: quote_spanned!(generated_at(body.span())=> move),
                captures: params::captures(&signature, |name| args.keys.moves(name)),
                body: &body,
            };
            guarded(args, &name, output, &content)
        }
        Form::Future(future) => {
            let Future {
                before,
                wrapper,
                move_token,
                parameters,
                block,
            } = *future;
            let content = GuardedBody {
                allow: None,
                move_token: move_token.to_token_stream(),
                captures: params::captures_of(&parameters, |name| args.keys.moves(name)),
                body: &block,
            };
            let statements = guarded(args, &name, output, &content);
            let guarded = block.with_content(quote!(#(#parameters)* #statements));
            let at = generated_at(block.span());
            let future = quote_spanned!(at=> async move #guarded);
            let wrapped = |future: TokenStream| match &wrapper {
                Some(wrapper) => quote_spanned!(at=> #wrapper(#future)),
                None => future,
            };
            if before.is_empty() {
                wrapped(future)
            } else {
                let krate = runtime(args);
                let future = in_closure(&before, &future, &krate);
                let wrapped = wrapped(quote_spanned!(Span::mixed_site()=> __lock_future.0));
                quote!(#future #wrapped)
            }
        }
    };
    let body = body.with_content(quote!(#(#inner_attrs)* #statements));
    quote!(#(#attrs)* #vis #signature #body)
}

/// Creates the future in a closure, together with the statements before it. These statements run without the lock. If a
/// macro hides a `return` in them, the function would skip the lock. In the closure, such a `return` has the wrong
/// type.
fn in_closure(before: &TokenStream, future: &TokenStream, krate: &TokenStream) -> TokenStream {
    quote_spanned! {Span::mixed_site()=>
        let __lock_future = #krate::__private::call_once(move || {
            #before
            #krate::__private::GuardedFuture(#future)
        });
    }
}

/// Returns the path of the runtime.
fn runtime(args: &Args) -> TokenStream {
    let krate = args.options.krate.as_ref();
    krate.map_or_else(
        || quote_spanned!(Span::mixed_site()=> ::lock_runtime),
        ToTokens::to_token_stream,
    )
}

/// The parts of the async block that runs under the lock.
struct GuardedBody<'a> {
    /// Turns off lints that would report a correct body.
    allow: Option<TokenStream>,
    move_token: TokenStream,
    captures: TokenStream,
    body: &'a Braces,
}

/// Returns the statements that run the body under the lock.
fn guarded(args: &Args, function: &str, output: &Output, content: &GuardedBody<'_>) -> TokenStream {
    let GuardedBody {
        allow,
        move_token,
        captures,
        body,
    } = content;
    let mixed = Span::mixed_site();
    let krate = runtime(args);
    let default_name = || {
        quote_spanned! {mixed=>
            #krate::__private::concat!(#krate::__private::module_path!(), "::", #function)
        }
    };
    let name = args.options.name.as_ref();
    let name = name.map_or_else(default_name, ToTokens::to_token_stream);
    let keys = args.keys.expand(&krate);
    let settings = settings(args, &krate);
    let type_hint = output.type_hint(&krate);
    let lease = args.options.lease.as_ref();
    let lease = lease.map(|name| lease_binding(name, &krate));
    let transaction = args.options.transaction.as_ref().map(transaction_binding);
    let block = body.block();
    let inner =
        quote_spanned!(generated_at(body.span())=> #type_hint #captures #lease #transaction #block);
    // The compiler reports here if a parameter was moved before. It names the parameter only in code that is not
    // generated.
    let inner = body.with_content(inner);
    let body = quote_spanned!(body.span()=> async #move_token #inner);
    let (not_acquired, lost) = error_values(args, output, &krate);
    // The result is kept while the lock is released. If it is not `Send` or does not live long enough, the compiler
    // reports this at the return type.
    let outcome = Ident::new("__lock_outcome", output.position());
    let at_output = moved_to(output.position(), &krate);
    let end = quote_spanned! {output.position()=>
        return match #outcome.0 {
            #at_output::__private::Ok(__lock_value) => __lock_value,
            #at_output::__private::Err(__lock_error) => #lost,
        };
    };
    let call = Call {
        options: &args.options,
        output,
        krate: &krate,
    };
    let acquire = call.acquire(&not_acquired);
    let run = call.run(&outcome, allow.as_ref(), &body);
    quote_spanned! {mixed=>
        let __lock_name = #name;
        let __lock_keys = #keys;
        let __lock_request = #krate::__private::request(__lock_name, __lock_keys) #settings;
        let mut __lock_guard = #krate::__private::Guard::new(__lock_request);
        #acquire
        #run
        #end
    }
}

/// Declares the lease in the body. The value and its reference have the same name. If the body uses the lease for too
/// long, the compiler's message names the value.
fn lease_binding(name: &Ident, krate: &TokenStream) -> TokenStream {
    let span = generated_at(name.span());
    let krate = moved_to(name.span(), krate);
    quote_spanned! {span=>
        let #name = #krate::__private::running_lease();
        #[allow(clippy::used_underscore_binding)]
        let #name: &#krate::Lease = &#name;
    }
}

/// Declares the connection in the body. The body owns it, even if its block is not `move`.
fn transaction_binding(name: &Ident) -> TokenStream {
    quote_spanned! {Span::mixed_site()=>
        let mut __lock_lent = __lock_connection;
        let #name = __lock_lent.connection();
    }
}

/// Returns the calls that configure the request. Each has the position of its value, so that the compiler reports a
/// wrong type there.
fn settings(args: &Args, krate: &TokenStream) -> TokenStream {
    let options = &args.options;
    let mut settings = TokenStream::new();
    let mut set = |method: &str, position: Span, value: TokenStream| {
        let span = generated_at(position);
        let method = Ident::new(method, span);
        settings.extend(quote_spanned!(span=> .#method(#value)));
    };
    set("ttl", args.ttl.span(), time(&args.ttl, krate));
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
    }
    if let Some(remember) = &options.remember {
        set("remember", remember.span(), time(remember, krate));
        if let Some(request) = &options.request {
            set(
                "request",
                request.span(),
                quote_spanned!(generated_at(request.span())=> &(#request)),
            );
        }
        if !options.finishes() {
            set("stop_on_cancel", remember.span(), TokenStream::new());
        }
    } else if options.finishes() {
        set("finish_on_cancel", args.ttl.span(), TokenStream::new());
    }
    if (options.is_job() || options.remember.is_some())
        && let Some(outline) = args.keys.outline()
    {
        set("template", args.ttl.span(), outline.to_token_stream());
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
    settings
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

/// Returns the values of a call that did not get its lock, and of a call that lost it. Only the first one can use the
/// parameters.
fn error_values(args: &Args, output: &Output, krate: &TokenStream) -> (TokenStream, TokenStream) {
    let mixed = Span::mixed_site();
    let call = |owner, function, closure: TokenStream| {
        let arguments = quote_spanned!(mixed=> __lock_error, #closure);
        output.call(krate, (owner, function), arguments)
    };
    let none = TokenStream::new;
    let answer = |closure| call("Answer", "answer", closure);
    let Options {
        on_busy, on_error, ..
    } = &args.options;
    let other = match (on_error, on_busy) {
        (Some(on_error), _) => answer(on_error.to_token_stream()),
        (None, OnBusy::Error) => call("FromLockError", "from_lock_error", none()),
        (None, _) => call("FromOutage", "from_outage", none()),
    };
    let busy = match on_busy {
        OnBusy::Error => return (other.clone(), other),
        OnBusy::Skip if on_error.is_none() => return (call("Skipped", "skip", none()), other),
        OnBusy::Skip => output.call(krate, ("SkipValue", "skipped"), none()),
        OnBusy::Value(value) => answer(quote_spanned!(mixed=> |_| #value)),
        OnBusy::Closure(closure) => answer(closure.to_token_stream()),
    };
    let not_acquired =
        quote_spanned!(mixed=> if __lock_error.is_for_on_busy() { #busy } else { #other });
    (not_acquired, other)
}

#[cfg(test)]
mod tests;
