//! Wrappers that forward to every enabled version of the `metrics` crate, because each version has its own types and
//! its own global recorder.

use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Label(&'static str, Arc<str>);

impl Label {
    pub(super) fn new(name: &'static str, value: impl Into<Arc<str>>) -> Self {
        Self(name, value.into())
    }
}

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Count,
    Seconds,
}

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge(Unit),
    Histogram(Unit),
}

/// Defines the wrappers for the given pairs of feature and crate. Each struct has one field per enabled version, named
/// after its crate.
macro_rules! for_versions {
    ($($feature:literal: $metrics:ident),+) => {
        /// The name and the labels of one series.
        pub(super) struct Key {
            $(#[cfg(feature = $feature)] $metrics: $metrics::Key,)+
        }

        /// A gauge handle, which stays bound to the recorder that created it.
        #[derive(Debug)]
        pub(super) struct Gauge {
            $(#[cfg(feature = $feature)] $metrics: $metrics::Gauge,)+
        }

        impl Key {
            pub(super) fn new(name: &'static str, labels: &[Label]) -> Self {
                Self {$(
                    #[cfg(feature = $feature)]
                    $metrics: {
                        let convert = |label: &Label| $metrics::Label::new(label.0, Arc::clone(&label.1));
                        $metrics::Key::from_parts(name, labels.iter().map(convert).collect::<Vec<_>>())
                    },
                )+}
            }

            pub(super) fn count(&self, events: u64) {$(
                #[cfg(feature = $feature)]
                register!($metrics, register_counter, self).increment(events);
            )+}

            pub(super) fn set(&self, value: f64) {$(
                #[cfg(feature = $feature)]
                register!($metrics, register_gauge, self).set(value);
            )+}

            pub(super) fn observe(&self, values: &[f64]) {$(
                #[cfg(feature = $feature)]
                {
                    let histogram = register!($metrics, register_histogram, self);
                    for value in values {
                        histogram.record(*value);
                    }
                }
            )+}

            pub(super) fn gauge(&self) -> Gauge {
                Gauge {$(
                    #[cfg(feature = $feature)]
                    $metrics: register!($metrics, register_gauge, self),
                )+}
            }
        }

        impl Gauge {
            pub(super) fn increment(&self, value: f64) {
                $(#[cfg(feature = $feature)] self.$metrics.increment(value);)+
            }

            pub(super) fn decrement(&self, value: f64) {
                $(#[cfg(feature = $feature)] self.$metrics.decrement(value);)+
            }
        }

        pub(super) fn describe(name: &'static str, kind: Kind, text: &'static str) {$(
            #[cfg(feature = $feature)]
            $metrics::with_recorder(|recorder| {
                let convert = |unit| match unit {
                    // OpenTelemetry exporters turn `Count` into the unit `1`, which appends `_ratio` to a gauge's name.
                    Unit::Count => None,
                    Unit::Seconds => Some($metrics::Unit::Seconds),
                };
                let (name, text) = (name.into(), text.into());
                match kind {
                    Kind::Counter => recorder.describe_counter(name, convert(Unit::Count), text),
                    Kind::Gauge(unit) => recorder.describe_gauge(name, convert(unit), text),
                    Kind::Histogram(unit) => recorder.describe_histogram(name, convert(unit), text),
                }
            });
        )+}
    };
}

/// Gets the handle of a series from the current recorder, which registers the series if necessary.
macro_rules! register {
    ($metrics:ident, $method:ident, $key:expr) => {{
        const MODULE: Option<&str> = Some("lock_runtime::telemetry::metrics");
        static METADATA: $metrics::Metadata<'static> =
            $metrics::Metadata::new("lock_runtime", $metrics::Level::INFO, MODULE);
        $metrics::with_recorder(|recorder| recorder.$method(&$key.$metrics, &METADATA))
    }};
}

for_versions!("metrics": metrics, "metrics-025": metrics_025);
