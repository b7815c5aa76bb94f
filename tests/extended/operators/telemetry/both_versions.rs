//! The features `metrics` and `metrics-025` are both on.

use super::metrics_recorder;
use lock_runtime::LockManager;
use metrics_exporter_prometheus::PrometheusBuilder;

#[tokio::test]
async fn the_recorder_of_each_version_counts_a_call_once() {
    metrics_recorder::install();
    let newer = PrometheusBuilder::new().install_recorder().unwrap();
    let call = LockManager::in_memory().lock("k").name("both");
    call.run(|_| async {}).await.unwrap();
    let labels = [("name", "both"), ("outcome", "acquired")];
    assert_eq!(
        metrics_recorder::counter("lock_acquisitions_total", &labels),
        Some(1)
    );
    let page = newer.render();
    for line in [
        "# HELP lock_waiters Calls that are waiting for a lock",
        r#"lock_acquisitions_total{name="both",outcome="acquired"} 1"#,
        r#"lock_waiters{name="both"} 0"#,
        r#"lock_hold_seconds_count{name="both"} 1"#,
    ] {
        assert!(page.lines().any(|it| it == line), "{line}: {page}");
    }
}
