//! The tracing span of a guarded call, which covers acquiring the lock, running the body and waiting for the release.
//! It records the call's outcome.
//!
//! If no subscriber is interested, there is no span. A subscriber can log a line when a span is opened, entered, left or
//! closed, so each of these steps contains its panic.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;
use tracing::field::{Empty, display};
use tracing::span::Span;
use tracing::subscriber::NoSubscriber;

use super::{AcquisitionOutcome, Watched, contain_panic, log};
use crate::key::LockKey;
use crate::key::first_keys::FirstKeys;
use crate::util::time;

/// Whether a tracing subscriber is active. Without one, tracing forwards its events to the `log` crate.
pub(crate) fn has_subscriber() -> bool {
    tracing::dispatcher::get_default(|current| !current.is::<NoSubscriber>())
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CallSpan(Option<Arc<OpenSpan>>);

#[derive(Debug)]
struct OpenSpan {
    span: Span,
    began: Instant,
    /// When the wait ended. Set only if the body runs.
    acquired: OnceLock<Instant>,
    has_ended: AtomicBool,
}

impl CallSpan {
    /// Opens the span of a call. The keys are recorded only at `DEBUG` level, because they can contain personal data.
    pub(crate) fn open(name: &'static str, keys: &[LockKey]) -> Self {
        // Without a subscriber, every span would be forwarded to the `log` crate as a log line.
        if !has_subscriber() {
            return Self(None);
        }
        let open = || {
            tracing::info_span!(
                target: "lock_runtime",
                "distributed_lock",
                name,
                key = Empty,
                wait_ms = Empty,
                hold_ms = Empty,
                attempts = Empty,
                outcome = Empty,
            )
        };
        let Some(span) = contain_panic(open).filter(|span| !span.is_disabled()) else {
            return Self(None);
        };
        // Asking whether `DEBUG` is enabled would disturb per-layer filters, as `stderr.rs` explains.
        let key = Watched::new(FirstKeys(keys));
        log!(debug, target: "lock_runtime", name, %key, "call started");
        if key.was_formatted() {
            span.record("key", display(key));
        }
        Self(Some(Arc::new(OpenSpan {
            span,
            began: time::now(),
            acquired: OnceLock::new(),
            has_ended: AtomicBool::new(false),
        })))
    }

    /// Enters the span until the returned guard is dropped.
    pub(crate) fn enter(&self) -> Option<Inside<'_>> {
        let span = &self.0.as_ref()?.span;
        contain_panic(|| span.with_subscriber(|(id, subscriber)| subscriber.enter(id)));
        Some(Inside(span))
    }

    /// Enters the span for each poll of the future.
    pub(crate) fn around<F: Future>(
        &self,
        mut future: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let _inside = self.enter();
            future.as_mut().poll(context)
        })
    }

    /// Records the wait time and the number of attempts on the nodes. If the body `runs`, also starts measuring the
    /// hold time.
    pub(crate) fn waited(&self, runs: bool, attempts: u32) {
        let Some(open) = &self.0 else { return };
        let now = time::now();
        let waited = now.saturating_duration_since(open.began);
        open.span.record("wait_ms", millis(waited));
        open.span.record("attempts", attempts);
        if runs {
            let _ = open.acquired.set(now);
        }
    }

    /// Records the call's outcome and hold time, unless an outcome was already recorded.
    pub(crate) fn end(&self, outcome: &'static str) {
        if let Some(open) = &self.0 {
            open.end(outcome);
        }
    }
}

/// Leaves the span when dropped. Unlike tracing's own guard, it also does so after a panic while entering, which would
/// otherwise leave this thread in the span.
pub(crate) struct Inside<'a>(&'a Span);

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        contain_panic(|| {
            self.0
                .with_subscriber(|(id, subscriber)| subscriber.exit(id))
        });
    }
}

impl OpenSpan {
    fn end(&self, outcome: &'static str) {
        if self.has_ended.swap(true, Ordering::Relaxed) {
            return;
        }
        if let Some(acquired) = self.acquired.get() {
            let held = time::now().saturating_duration_since(*acquired);
            self.span.record("hold_ms", millis(held));
        }
        self.span.record("outcome", outcome);
    }
}

/// Records a span that has no outcome yet as cancelled or panicked.
impl Drop for OpenSpan {
    fn drop(&mut self) {
        self.end(if std::thread::panicking() {
            "panicked"
        } else {
            AcquisitionOutcome::Cancelled.label()
        });
        let span = std::mem::replace(&mut self.span, Span::none());
        contain_panic(|| drop(span));
    }
}

fn millis(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e6).round() / 1e3
}
