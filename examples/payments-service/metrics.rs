//! Exports the library's lock metrics to Prometheus, along with the number and duration of HTTP requests.

use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use lock_runtime::buckets;
use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::time::{MissedTickBehavior, interval};

const REQUESTS: &str = "payments_requests_total";
const REQUEST_TIME: &str = "payments_request_seconds";

/// How often to run the recorder's upkeep, which drains its histogram samples. They would otherwise pile up between
/// scrapes.
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

/// Installs the Prometheus recorder. Call this before taking any lock, because metrics recorded earlier are lost.
pub(crate) fn install() -> Result<PrometheusHandle, BuildError> {
    let mut builder = PrometheusBuilder::new();
    let own = [(REQUEST_TIME, buckets::WAIT_SECONDS)];
    for &(name, bounds) in buckets::ALL.iter().chain(&own) {
        builder = builder.set_buckets_for_metric(Matcher::Full(name.into()), bounds)?;
    }
    let prometheus = builder.install_recorder()?;
    describe_counter!(REQUESTS, "Requests of customers, by status code");
    describe_histogram!(REQUEST_TIME, Unit::Seconds, "Time to the response");
    Ok(prometheus)
}

pub(crate) async fn run_upkeep(prometheus: PrometheusHandle) {
    let mut ticks = interval(UPKEEP_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        prometheus.run_upkeep();
    }
}

/// Middleware that counts and times requests. A request is not recorded if its client disconnects before the response.
pub(crate) async fn record_request(request: Request, next: Next) -> Response {
    let start = Instant::now();
    let response = next.run(request).await;
    let status = response.status().as_str().to_owned();
    counter!(REQUESTS, "status" => status.clone()).increment(1);
    histogram!(REQUEST_TIME, "status" => status).record(start.elapsed());
    response
}
