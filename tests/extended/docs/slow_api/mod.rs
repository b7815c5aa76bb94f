//! The slow API of `docs/recipes/slow-api.md`, with two managers on real Redis. Only the two functions at the end of its code
//! are replaced.

use axum::body::Body;
use axum::http::StatusCode;
use axum::routing::post;
use futures_util::{StreamExt, stream};
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, Mode, eventually};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, OnceLock};
use std::time::Instant;
use tokio::net::TcpListener;
use tokio::time::error::Elapsed;

include!("sync.rs");

/// How long a successful request takes. It exceeds the caller's timeout, and is well below the HTTP client's.
const RUN: Duration = Duration::from_secs(3);

static VENDOR: OnceLock<String> = OnceLock::new();
/// When each request has reached the vendor.
static STARTS: Mutex<Vec<Instant>> = Mutex::new(Vec::new());
static SUCCESSES: AtomicUsize = AtomicUsize::new(0);

fn sync_url(account: u64) -> String {
    format!("http://{}/{account}", VENDOR.get().unwrap())
}

async fn record_success(_account: u64) -> anyhow::Result<()> {
    tokio::task::yield_now().await;
    SUCCESSES.fetch_add(1, SeqCst);
    Ok(())
}

/// What happens to the first request. The vendor works on it in each case, and later requests succeed at once.
#[derive(Clone, Copy)]
enum First {
    Succeeds,
    GetsEarly504,
    /// A gateway passes it on at the moment of the HTTP client's timeout, and never responds.
    Hangs,
    /// It gets 200 at once, and its response body ends with the work.
    BodyEndsLate,
    /// It gets 200 at once, and then its connection breaks.
    BodyBreaksOff,
    /// It gets 200 at once, and its response body never ends.
    BodyHangs,
}

/// A response body that begins at once, and ends after `delay`.
fn slow_body(delay: Duration, end: std::io::Result<&'static str>) -> Body {
    let end = async move {
        sleep(delay).await;
        end
    };
    Body::from_stream(stream::iter([Ok("working")]).chain(stream::once(end)))
}

async fn respond(first: First) -> Result<Body, StatusCode> {
    let is_first = starts().is_empty();
    STARTS.lock().unwrap().push(Instant::now());

    match first {
        _ if !is_first => {}
        First::Succeeds => sleep(RUN).await,
        First::GetsEarly504 => return Err(StatusCode::GATEWAY_TIMEOUT),
        First::Hangs => std::future::pending().await,
        First::BodyEndsLate => return Ok(slow_body(RUN, Ok("done"))),
        First::BodyBreaksOff => {
            let reset = std::io::ErrorKind::ConnectionReset.into();
            return Ok(slow_body(RUN / 10, Err(reset)));
        }
        First::BodyHangs => return Ok(slow_body(Duration::MAX, Ok("done"))),
    }
    Ok(Body::empty())
}

fn starts() -> Vec<Instant> {
    STARTS.lock().unwrap().clone()
}

async fn serve(app: axum::Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(axum::serve(listener, app).into_future());
    address
}

async fn call(locks: LockManager) -> anyhow::Result<()> {
    let http = Client::builder().no_proxy().build()?;
    locks.scope(sync_with_timeout(http, 7)).await
}

/// On a busy machine, a call can time out before it has its lock.
async fn call_until_it_starts(locks: LockManager) -> anyhow::Result<()> {
    loop {
        let ended = call(locks.clone()).await;
        if !starts().is_empty() {
            return ended;
        }
    }
}

struct World {
    /// Only the first manager's connection goes through the proxy.
    fleet: Fleet,
    first: LockManager,
    second: LockManager,
    first_request: First,
    began: Instant,
}

impl World {
    async fn start(first_request: First) -> Self {
        lock_tests::require_own_process();
        let vendor = axum::Router::new().route("/7", post(move || respond(first_request)));
        VENDOR.set(serve(vendor).await).unwrap();

        let fleet = Fleet::start(1).behind_proxies();
        let first = fleet.patient_manager().await;
        let second = lock_tests::patient_builder().node(fleet.servers()[0].url());
        let second = second.build().unwrap();
        lock_tests::ready(&second).await;
        Self {
            fleet,
            first,
            second,
            first_request,
            began: Instant::now(),
        }
    }

    /// Returns once the vendor has the first manager's request.
    async fn begin(&self) -> tokio::task::JoinHandle<anyhow::Result<()>> {
        let call = tokio::spawn(call_until_it_starts(self.first.clone()));
        eventually(DEADLINE, "the vendor works", || starts().len() == 1).await;
        call
    }

    /// Retries on the second manager until that succeeds.
    async fn assert_retry_does_not_overlap(&self) {
        let deadline = Instant::now() + 2 * DEADLINE;
        while let Err(error) = call(self.second.clone()).await {
            assert!(Instant::now() < deadline, "{error}");
        }
        let starts = starts();
        let first_ends = match self.first_request {
            First::Succeeds | First::BodyEndsLate => starts[0] + RUN,
            First::GetsEarly504 | First::BodyBreaksOff => starts[0] + LONGEST_RUN,
            First::Hangs | First::BodyHangs => self.began + HTTP_TIMEOUT + LONGEST_RUN,
        };
        assert!(starts[1] >= first_ends, "the two have overlapped");
    }
}

#[tokio::test]
async fn after_the_callers_timeout_the_body_records_a_late_success() {
    let world = World::start(First::Succeeds).await;
    let error = world.begin().await.await.unwrap().unwrap_err();
    assert!(error.is::<Elapsed>(), "{error}");

    world.assert_retry_does_not_overlap().await;
    assert_eq!(SUCCESSES.load(SeqCst), starts().len());
}

#[tokio::test]
async fn after_an_early_504_the_lock_outlasts_the_vendors_work() {
    let world = World::start(First::GetsEarly504).await;
    world.begin().await;
    world.assert_retry_does_not_overlap().await;
}

#[tokio::test]
async fn after_the_http_timeout_the_lock_outlasts_the_vendors_work() {
    let world = World::start(First::Hangs).await;
    world.begin().await;
    world.assert_retry_does_not_overlap().await;
    assert_eq!(world.first.stats().lost, 0, "max_hold covers both waits");
}

#[tokio::test]
async fn after_an_early_200_the_lock_is_held_until_the_response_has_ended() {
    let world = World::start(First::BodyEndsLate).await;
    world.begin().await;

    world.assert_retry_does_not_overlap().await;
    assert_eq!(SUCCESSES.load(SeqCst), starts().len());
}

#[tokio::test]
async fn a_response_that_breaks_off_keeps_the_lock_and_is_no_success() {
    let world = World::start(First::BodyBreaksOff).await;
    world.begin().await;

    world.assert_retry_does_not_overlap().await;
    assert_eq!(SUCCESSES.load(SeqCst), starts().len() - 1);
}

#[tokio::test]
async fn the_http_timeout_covers_a_response_that_never_ends() {
    let world = World::start(First::BodyHangs).await;
    world.begin().await;

    world.assert_retry_does_not_overlap().await;
    assert_eq!(SUCCESSES.load(SeqCst), starts().len() - 1);
    assert_eq!(world.first.stats().lost, 0, "max_hold covers both waits");
}

#[tokio::test]
async fn after_a_disconnect_the_body_finishes() {
    let world = World::start(First::Succeeds).await;
    let locks = world.first.clone();
    // Without the caller's timeout, only the disconnect can drop the call.
    let http = Client::builder().no_proxy().build().unwrap();
    let handler = move || async move { drop(locks.scope(sync_account(http, 7)).await) };
    let service = serve(axum::Router::new().route("/", post(handler))).await;

    let client = lock_tests::http::send(&service, "POST /", "").await;
    eventually(DEADLINE, "the vendor works", || starts().len() == 1).await;
    drop(client);

    world.assert_retry_does_not_overlap().await;
    assert_eq!(SUCCESSES.load(SeqCst), starts().len());
}

#[tokio::test]
async fn a_grace_period_of_20_seconds_covers_the_longest_body() {
    let world = World::start(First::Hangs).await;
    world.begin().await;

    let shutdown = world.first.shutdown(Duration::from_secs(20));
    let (report, ()) = tokio::join!(shutdown, world.assert_retry_does_not_overlap());
    assert_eq!(report.stopped, 0);
}

/// To Redis, this looks like a crash: the lock is neither renewed nor released.
#[tokio::test]
async fn the_ttl_covers_a_replica_that_is_cut_off() {
    let world = World::start(First::Hangs).await;
    world.begin().await;
    world.fleet.proxies()[0].set(Mode::Refuse);
    world.assert_retry_does_not_overlap().await;
}

#[tokio::test]
async fn a_call_that_times_out_behind_the_lock_or_in_an_outage_never_starts() {
    let world = World::start(First::Succeeds).await;
    let lease = world.second.lock("vendor:7").acquire().await.unwrap();
    call(world.first.clone()).await.unwrap_err();
    lease.release().await.unwrap();

    world.fleet.proxies()[0].set(Mode::Refuse);
    call(world.first.clone()).await.unwrap_err();
    world.fleet.proxies()[0].set(Mode::Pass);

    // This call queues behind any that is left.
    let next = world.first.lock("vendor:7").wait(2 * DEADLINE);
    next.run(|_| async {}).await.unwrap();
    assert_eq!(starts().len(), 0);
}
