//! A recorder for the crate `metrics` that stores all metrics of this process.

use metrics::{
    Counter, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};

/// A metric's name and its labels, sorted.
pub(crate) type Series = (String, Vec<(String, String)>);

static ALL: Mutex<BTreeMap<Series, Value>> = Mutex::new(BTreeMap::new());
static DESCRIPTIONS: Mutex<BTreeMap<String, Description>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
enum Value {
    Counter(Arc<AtomicU64>),
    Gauge(Arc<Samples>),
    Histogram(Arc<Samples>),
}

/// The description of a metric.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Description {
    pub(crate) kind: &'static str,
    pub(crate) unit: Option<Unit>,
}

#[derive(Default)]
pub(crate) struct Samples(Mutex<Vec<f64>>);

impl HistogramFn for Samples {
    fn record(&self, value: f64) {
        lock(&self.0).push(value);
    }
}

/// A gauge keeps each value that it had, so that a test cannot miss a short one.
impl GaugeFn for Samples {
    fn increment(&self, value: f64) {
        let mut values = lock(&self.0);
        let last = values.last().copied().unwrap_or_default();
        values.push(last + value);
    }

    fn decrement(&self, value: f64) {
        self.increment(-value);
    }

    fn set(&self, value: f64) {
        lock(&self.0).push(value);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs the recorder once for this process.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    lock_tests::require_own_process();
    ONCE.call_once(|| {
        metrics::set_global_recorder(GlobalRecorder).expect("no other recorder is installed");
    });
}

struct GlobalRecorder;

impl GlobalRecorder {
    fn series(key: &Key, new: impl FnOnce() -> Value) -> Value {
        let labels = key.labels();
        let mut labels: Vec<_> = labels
            .map(|label| (label.key().to_owned(), label.value().to_owned()))
            .collect();
        labels.sort();
        let mut all = lock(&ALL);
        let series = all.entry((key.name().to_owned(), labels));
        series.or_insert_with(new).clone()
    }

    fn describe(name: &KeyName, kind: &'static str, unit: Option<Unit>, text: &SharedString) {
        assert!(!text.is_empty(), "{name:?} has no description");
        let description = Description { kind, unit };
        lock(&DESCRIPTIONS).insert(name.as_str().to_owned(), description);
    }
}

impl Recorder for GlobalRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        Self::describe(&name, "counter", unit, &text);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        Self::describe(&name, "gauge", unit, &text);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, text: SharedString) {
        Self::describe(&name, "histogram", unit, &text);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match Self::series(key, || Value::Counter(Arc::default())) {
            Value::Counter(counter) => Counter::from_arc(counter),
            _ => panic!("{key} is not a counter"),
        }
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        match Self::series(key, || Value::Gauge(Arc::default())) {
            Value::Gauge(gauge) => Gauge::from_arc(gauge),
            _ => panic!("{key} is not a gauge"),
        }
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        match Self::series(key, || Value::Histogram(Arc::default())) {
            Value::Histogram(samples) => Histogram::from_arc(samples),
            _ => panic!("{key} is not a histogram"),
        }
    }
}

fn find(metric: &str, labels: &[(&str, &str)]) -> Option<Value> {
    let mut labels: Vec<_> = labels
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect();
    labels.sort();
    lock(&ALL).get(&(metric.to_owned(), labels)).cloned()
}

/// The value of a counter, or `None` if it does not exist.
pub(crate) fn counter(metric: &str, labels: &[(&str, &str)]) -> Option<u64> {
    match find(metric, labels)? {
        Value::Counter(count) => Some(count.load(Ordering::SeqCst)),
        _ => panic!("{metric} is not a counter"),
    }
}

pub(crate) fn gauge(metric: &str, labels: &[(&str, &str)]) -> Option<f64> {
    match find(metric, labels)? {
        Value::Gauge(values) => Some(lock(&values.0).last().copied().unwrap_or_default()),
        _ => panic!("{metric} is not a gauge"),
    }
}

/// All values of a histogram or a gauge, the oldest first.
pub(crate) fn samples(metric: &str, labels: &[(&str, &str)]) -> Vec<f64> {
    match find(metric, labels) {
        Some(Value::Histogram(samples) | Value::Gauge(samples)) => lock(&samples.0).clone(),
        Some(Value::Counter(_)) => panic!("{metric} is a counter"),
        None => Vec::new(),
    }
}

/// The series that were used: counters above zero, gauges, and histograms with samples.
pub(crate) fn used() -> Vec<Series> {
    let all = lock(&ALL);
    let used = all.iter().filter(|(_, value)| match value {
        Value::Counter(count) => count.load(Ordering::SeqCst) > 0,
        Value::Gauge(_) => true,
        Value::Histogram(samples) => !lock(&samples.0).is_empty(),
    });
    used.map(|(series, _)| series.clone()).collect()
}

pub(crate) fn all() -> Vec<Series> {
    lock(&ALL).keys().cloned().collect()
}

pub(crate) fn descriptions() -> BTreeMap<String, Description> {
    lock(&DESCRIPTIONS).clone()
}
