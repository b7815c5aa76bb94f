//! A subscriber that stores the spans and events of the library and of these tests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The names of fields and their values.
pub(crate) type Fields = BTreeMap<&'static str, String>;

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) name: &'static str,
    pub(crate) level: Level,
    pub(crate) target: &'static str,
    pub(crate) fields: Fields,
    /// All fields of the span, even if they have no value yet.
    pub(crate) declared: Vec<&'static str>,
    pub(crate) is_closed: bool,
    handles: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct RecordedEvent {
    pub(crate) level: Level,
    pub(crate) target: &'static str,
    /// The message is the field `message`.
    pub(crate) fields: Fields,
    /// The indexes of the spans around the event. The innermost span is the last one.
    pub(crate) spans: Vec<usize>,
}

impl RecordedEvent {
    pub(crate) fn message(&self) -> &str {
        self.fields.get("message").map_or("", String::as_str)
    }
}

#[derive(Debug, Default)]
struct Records {
    spans: Vec<Span>,
    events: Vec<RecordedEvent>,
}

/// See the [module](self). All clones share their records.
#[derive(Clone, Debug)]
pub(crate) struct TraceRecorder {
    records: Arc<Mutex<Records>>,
    max_level: Level,
}

thread_local! {
    static ENTERED: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

impl TraceRecorder {
    pub(crate) fn new(max_level: Level) -> Self {
        Self {
            records: Arc::default(),
            max_level,
        }
    }

    pub(crate) fn spans(&self) -> Vec<Span> {
        self.records().spans.clone()
    }

    pub(crate) fn events(&self) -> Vec<RecordedEvent> {
        self.records().events.clone()
    }

    /// The spans of guarded functions with this name.
    pub(crate) fn calls(&self, name: &str) -> Vec<Span> {
        let is_call = |span: &Span| {
            span.name == "distributed_lock"
                && span.fields.get("name").is_some_and(|value| value == name)
        };
        self.spans().into_iter().filter(is_call).collect()
    }

    pub(crate) fn has(&self, message: &str) -> bool {
        self.records()
            .events
            .iter()
            .any(|event| event.message() == message)
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with_span<T>(&self, id: &Id, action: impl FnOnce(&mut Span) -> T) -> T {
        let index = usize::try_from(id.into_u64() - 1).expect("the index fits");
        action(&mut self.records().spans[index])
    }
}

impl Subscriber for TraceRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let targets = ["lock_runtime", env!("CARGO_CRATE_NAME")];
        let is_recorded = targets
            .iter()
            .any(|target| metadata.target().starts_with(target));
        is_recorded && *metadata.level() <= self.max_level
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let metadata = attributes.metadata();
        let mut fields = Fields::new();
        attributes.record(&mut FieldVisitor(&mut fields));
        let mut records = self.records();
        records.spans.push(Span {
            name: metadata.name(),
            level: *metadata.level(),
            target: metadata.target(),
            fields,
            declared: metadata.fields().iter().map(|field| field.name()).collect(),
            is_closed: false,
            handles: 1,
        });
        Id::from_u64(records.spans.len() as u64)
    }

    fn record(&self, id: &Id, record: &Record<'_>) {
        self.with_span(id, |span| {
            record.record(&mut FieldVisitor(&mut span.fields));
        });
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::new();
        event.record(&mut FieldVisitor(&mut fields));
        let spans = ENTERED.with_borrow(Vec::clone);
        let spans = spans
            .iter()
            .map(|id| usize::try_from(id - 1).expect("the index fits"));
        let event = RecordedEvent {
            level: *event.metadata().level(),
            target: event.metadata().target(),
            fields,
            spans: spans.collect(),
        };
        self.records().events.push(event);
    }

    fn enter(&self, id: &Id) {
        ENTERED.with_borrow_mut(|ids| ids.push(id.into_u64()));
    }

    fn exit(&self, id: &Id) {
        ENTERED.with_borrow_mut(|ids| {
            let last = ids.pop();
            assert_eq!(
                last,
                Some(id.into_u64()),
                "a span was not exited in the reverse order"
            );
        });
    }

    fn clone_span(&self, id: &Id) -> Id {
        self.with_span(id, |span| span.handles += 1);
        id.clone()
    }

    fn try_close(&self, id: Id) -> bool {
        self.with_span(&id, |span| {
            span.handles -= 1;
            span.is_closed = span.handles == 0;
            span.is_closed
        })
    }
}

struct FieldVisitor<'a>(&'a mut Fields);

impl Visit for FieldVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}
