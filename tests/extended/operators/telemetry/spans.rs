//! The span of a guarded call.

use crate::operators::telemetry::trace_recorder::{Span, TraceRecorder};
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::time::Duration;
use tracing::Level;

const TTL: Duration = Duration::from_secs(8);

#[distributed_lock(key = "order:{id}", ttl = "8s", wait = "1s", name = "ship", manager = locks)]
async fn ship(locks: &LockManager, id: u64) -> Result<u64, LockError> {
    tracing::info!("packing");
    tokio::time::sleep(Duration::from_millis(250)).await;
    tracing::info!("packed");
    Ok(id)
}

fn number(span: &Span, field: &str) -> f64 {
    span.fields[field].parse().expect("the field is a number")
}

fn only_span(recorder: &TraceRecorder, name: &str) -> Span {
    let spans = recorder.calls(name);
    let [span] = &spans[..] else {
        panic!("expected one span: {spans:?}");
    };
    span.clone()
}

/// Records the spans and events of this thread.
fn record(max_level: Level) -> (TraceRecorder, tracing::subscriber::DefaultGuard) {
    let recorder = TraceRecorder::new(max_level);
    let guard = tracing::subscriber::set_default(recorder.clone());
    (recorder, guard)
}

#[tokio::test(start_paused = true)]
async fn the_span_has_the_times_of_the_call_and_contains_the_events_of_the_function() {
    let (recorder, _guard) = record(Level::INFO);
    let locks = LockManager::in_memory();
    let held = locks
        .lock("order:7")
        .ttl(TTL)
        .acquire()
        .await
        .expect("the lock is free");
    let both = tokio::join!(ship(&locks, 7), async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        held.release().await.expect("the lock is released");
    });
    assert_eq!(both.0.expect("the lock is free in time"), 7);
    let span = only_span(&recorder, "ship");
    assert_eq!(span.fields["outcome"], "done");
    assert!(
        (500.0..510.0).contains(&number(&span, "wait_ms")),
        "{span:?}"
    );
    assert!(
        (250.0..260.0).contains(&number(&span, "hold_ms")),
        "{span:?}"
    );
    assert!(span.is_closed);
    assert!(
        !span.fields.contains_key("key"),
        "the key is in a span at the level INFO: {span:?}"
    );
    for message in ["packing", "packed"] {
        let events = recorder.events();
        let event = events.iter().find(|event| event.message() == message);
        let [span] = &event.expect(message).spans[..] else {
            panic!("{event:?} is not in one span");
        };
        assert_eq!(recorder.spans()[*span].name, "distributed_lock");
    }
}

#[tokio::test]
async fn the_span_has_the_keys_at_debug_level() {
    let (recorder, _guard) = record(Level::DEBUG);
    let locks = LockManager::in_memory();
    let request = locks.lock_all(["b", "a"]).name("both").ttl(TTL);
    request.run(async |_| ()).await.expect("the lock is free");
    let span = only_span(&recorder, "both");
    assert_eq!(span.fields["key"], "b, a");
    assert_eq!(span.fields["attempts"], "1");
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_has_the_outcome_cancelled() {
    let (recorder, _guard) = record(Level::INFO);
    let locks = LockManager::in_memory();
    let endless = |name| {
        let request = locks.lock("k").name(name).ttl(TTL).wait(TTL * 9);
        request.run(async |_| std::future::pending::<()>().await)
    };
    tokio::select! {
        biased;
        _ = endless("inside") => panic!("the call ended"),
        _ = endless("waiting") => panic!("the call ended"),
        () = tokio::time::sleep(Duration::from_secs(1)) => {}
    }
    for name in ["inside", "waiting"] {
        let span = only_span(&recorder, name);
        assert_eq!(span.fields["outcome"], "cancelled", "{span:?}");
        assert_eq!(span.fields.contains_key("wait_ms"), name == "inside");
        assert_eq!(span.fields.contains_key("hold_ms"), name == "inside");
        assert!(span.is_closed);
    }
}

/// If another replica runs the cron job, this is no reason for a warning.
#[tokio::test]
async fn a_busy_lock_is_only_logged_at_debug_level() {
    #[distributed_lock(key = "tick", ttl = "8s", name = "tick", on_busy = skip, manager = locks)]
    async fn tick(locks: &LockManager) {}

    let (recorder, _guard) = record(Level::INFO);
    let locks = LockManager::in_memory();
    let held = locks
        .lock("tick")
        .ttl(TTL)
        .acquire()
        .await
        .expect("the lock is free");
    tick(&locks).await;
    held.release().await.expect("the lock is released");
    assert_eq!(only_span(&recorder, "tick").fields["outcome"], "busy");
    assert!(recorder.events().is_empty(), "{:?}", recorder.events());
}

#[tokio::test]
async fn the_spans_of_a_leaders_task_are_roots() {
    let (recorder, _guard) = record(Level::INFO);
    let locks = LockManager::in_memory();
    let leader = locks.lead("consumer").name("consumer");
    let consume = async |_| tracing::info_span!("message").in_scope(|| tracing::info!("handled"));
    leader.clone().run(consume).await.unwrap();
    leader.restart().run(consume).await.unwrap();

    let events = recorder.events();
    let named = |text| events.iter().filter(move |event| event.message() == text);
    let depths: Vec<_> = named("handled").map(|event| event.spans.len()).collect();
    assert_eq!(depths, [1, 1]);
    let elected = named("this process is the leader").next().unwrap();
    assert_eq!(elected.fields["name"], "consumer");
}
