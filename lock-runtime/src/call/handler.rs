//! Finishes the body of an axum handler whose client disconnects.
//!
//! The body runs in its caller's task, and moves to its own only if that caller is dropped. This needs `Send + 'static`,
//! which axum requires of a handler anyway. Other functions must not get that bound, so `extractor.rs` tells them apart.
//!
//! An extractor of the user's own counts if it works with any state. Ordinary types such as `String`, `Bytes` and
//! `HeaderMap` do not. The body sees its caller's task-locals until it moves, and then has its `max_hold`, or else 30
//! s. A handler that is called under another lock is cancelled with its caller.

use std::any::TypeId;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, mem, thread};

use futures_util::FutureExt;
use futures_util::future::{Either, pending, select};
use tokio::runtime::Handle;

use super::Guard;
use super::abandoned::{Abandoned, Bound};
use super::body::Run;
use super::outcome::{Nodes, Ran};
use crate::error::LockError;
use crate::lease::current;
use crate::lease::ending::BodyEnd;

/// How long a body without `max_hold` continues after its caller has gone. One that hangs would keep its lock forever.
const LIMIT: Duration = Duration::from_secs(30);

/// A function whose body is dropped with its caller. With `IS_CERTAIN`, no further parameter can make it a handler.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Function<const IS_CERTAIN: bool>;

/// A function with an extractor.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Handler;

/// What a parameter indicates about its function.
pub trait Kind {
    /// The kind of a function that also has an extractor.
    type WithExtractor;

    fn with_extractor(self) -> Self::WithExtractor;
}

impl Kind for Function<true> {
    type WithExtractor = Self;

    fn with_extractor(self) -> Self {
        self
    }
}

impl Kind for Function<false> {
    type WithExtractor = Handler;

    fn with_extractor(self) -> Handler {
        Handler
    }
}

impl Kind for Handler {
    type WithExtractor = Self;

    fn with_extractor(self) -> Self {
        self
    }
}

#[allow(clippy::unused_self, reason = "the receiver's type selects the method")]
impl Function<true> {
    pub fn or<K>(self, _: K) -> Self {
        self
    }
}

#[allow(clippy::unused_self, reason = "the receiver's type selects the method")]
impl Function<false> {
    pub fn or<K>(self, other: K) -> K {
        other
    }
}

#[allow(clippy::unused_self, reason = "the receiver's type selects the method")]
impl<const IS_CERTAIN: bool> Function<IS_CERTAIN> {
    pub fn is_handler(self) -> bool {
        false
    }

    pub fn hold<F: Future>(self, body: F) -> F {
        body
    }

    pub fn run<'a, F: Future>(
        self,
        guard: &'a mut Guard,
        body: Pin<&'a mut F>,
        _error_text: fn(&()) -> Option<String>,
    ) -> Run<'a, F> {
        guard.run(body)
    }
}

#[allow(clippy::unused_self, reason = "the receiver's type selects the method")]
impl Handler {
    pub fn or<K: Kind>(self, other: K) -> K::WithExtractor {
        other.with_extractor()
    }

    pub fn is_handler(self) -> bool {
        true
    }

    pub fn hold<F: Future>(self, body: F) -> Movable<F> {
        Movable(Some(Box::pin(body)))
    }

    pub fn run<'a, F, T>(
        self,
        guard: &'a mut Guard,
        body: Pin<&'a mut Movable<F>>,
        error_text: fn(&T) -> Option<String>,
    ) -> HandlerRun<'a, F>
    where
        F: Future<Output = T> + Send + 'static, // If this is no handler, add `on_cancel = stop`.
        T: Send + 'static,                      // If this is no handler, add `on_cancel = stop`.
    {
        // A handler that returns `()` would respond to a refusal with 200, so it has no bound.
        let has_bound = TypeId::of::<T>() != TypeId::of::<()>();
        HandlerRun {
            bound: Bound::of(&guard.request).filter(|_| has_bound),
            run: guard.run(body),
            error_text,
            is_nested: current::innermost().is_some(),
        }
    }
}

/// A body that can move to another task after it has started.
pub struct Movable<F>(Option<Pin<Box<F>>>);

impl<F: Future> Future for Movable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.0
            .as_mut()
            .map_or(Poll::Pending, |body| body.poll_unpin(cx))
    }
}

pub struct HandlerRun<'a, F>
where
    F: Future<Output: Send + 'static> + Send + 'static, // If this is no handler, add `on_cancel = stop`.
{
    run: Run<'a, Movable<F>>,
    bound: Option<Bound>,
    error_text: fn(&F::Output) -> Option<String>,
    /// A nested body ends with the function around it, because it may rely on that function's lock.
    is_nested: bool,
}

impl<F: Future<Output: Send + 'static> + Send + 'static> Future for HandlerRun<'_, F> {
    type Output = Result<F::Output, LockError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let output = ready!(self.run.poll_unpin(cx));
        if let Some(bound) = self.bound.take() {
            bound.count_answer();
        }
        Poll::Ready(output)
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> Drop for HandlerRun<'_, F> {
    fn drop(&mut self) {
        let Run { guard, body } = &mut self.run;
        if body.is_none() || self.is_nested || thread::panicking() {
            return;
        }
        if Handle::try_current().is_ok()
            && let Some(body) = body.take().and_then(|mut body| body.0.take())
        {
            let empty = Guard::new(guard.request.clone());
            let abandoned = self.bound.take().map(Bound::count_abandoned);
            mem::replace(*guard, empty).finish_without_caller(body, abandoned, self.error_text);
        }
    }
}

impl Guard {
    fn finish_without_caller<F>(
        self,
        body: F,
        abandoned: Option<Abandoned>,
        error_text: fn(&F::Output) -> Option<String>,
    ) where
        F: Future<Output: Send + 'static> + Send + Unpin + 'static,
    {
        let lease = self.lease().shared();
        let limit = async move {
            if lease.plan.lock.max_hold.is_some() {
                pending::<()>().await;
            }
            let timer = pin!(async { tokio::time::sleep(LIMIT).await });
            lease.context().runtime.run(timer).await;
            lease.end_body(BodyEnd::Cancelled);
        };
        let limited = async move {
            let _abandoned = abandoned;
            match select(body, pin!(limit)).await {
                Either::Left((output, _)) => Some(output),
                Either::Right(_) => None,
            }
        };
        let failure = move |ran: &Ran<Option<F::Output>>| match &ran.output {
            Some(output) => error_text(output),
            None => Some(format!(
                "it was cancelled {LIMIT:?} after its client had disconnected; set max_hold if it needs more time"
            )),
        };
        let work = |guard: Self| guard.complete(Nodes::NEW, limited, |_| true, ());
        // The first poll spawns the task, which then reports its own outcome.
        drop(self.in_task(work, failure).now_or_never());
    }
}

impl<F> fmt::Debug for Movable<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Movable").finish_non_exhaustive()
    }
}

impl<F: Future<Output: Send + 'static> + Send + 'static> fmt::Debug for HandlerRun<'_, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.run.fmt(f)
    }
}
