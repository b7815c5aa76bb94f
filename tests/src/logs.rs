//! Captures what the library logs in this process.

use std::fmt::{self, Write};
use std::sync::{Mutex, Once, PoisonError};
use tracing::field::{Field, Visit};
use tracing::span;

static LINES: Mutex<String> = Mutex::new(String::new());

/// Captures everything that the library logs from now on, on all threads.
pub fn capture() {
    capture_through(|| {});
}

/// Like [`capture`], but also calls `write` for each event whose level is not `DEBUG`. `write` may block, to simulate a
/// slow log writer. Only the first call to either function has an effect.
pub fn capture_through(write: fn()) {
    crate::require_own_process();
    install(write);
}

/// Like [`capture`], for a test that looks only for lines which no other test in its process causes.
pub fn capture_shared() {
    install(|| {});
}

fn install(write: fn()) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing::subscriber::set_global_default(Capture(write))
            .expect("no other subscriber is installed");
    });
}

/// The captured log: one line per event, with the level and the fields.
pub fn captured() -> String {
    LINES.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

struct Capture(fn());

impl tracing::Subscriber for Capture {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("lock_runtime")
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        // The hook simulates the log writer of the background threads, so skip it for `DEBUG` events, most of which
        // callers log on their own threads.
        if *event.metadata().level() != tracing::Level::DEBUG {
            (self.0)();
        }
        line.0.push('\n');
        let mut lines = LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push_str(&line.0);
    }
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = write!(self.0, " {field}={value:?}");
    }
}
