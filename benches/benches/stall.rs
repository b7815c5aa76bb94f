//! How a handler recovers from a stall of its database. `docs/design/benchmarks.md` shows the results.
//!
//! Run it with `cargo bench --package lock-benches --bench stall`.

#[path = "../../tests/core/docs/requests/stall.rs"]
mod stall;

use lock_benches::machine::machine;
use lock_tests::Fleet;

include!("../../tests/core/docs/requests/middleware.rs");

#[tokio::main]
async fn main() {
    let fleet = Fleet::start(1);
    println!("{}\n", machine());

    let outcome = stall::run(&fleet.patient_manager().await, "handler", |router| router).await;
    print("a handler", &outcome);

    let limited = |router: Router| router.layer(GlobalConcurrencyLimitLayer::new(40));
    let outcome = stall::run(&fleet.patient_manager().await, "handler", limited).await;
    print("a handler with a concurrency limit of 40", &outcome);

    let locks = fleet.patient_manager().await;
    let middleware = |router| finish_requests(router, locks.clone());
    let outcome = stall::run(&locks, "method", middleware).await;
    print("a method behind the middleware", &outcome);
}

fn print(case: &str, outcome: &stall::Outcome) {
    println!(
        "{case}: {} of 1,600 requests failed, {} bodies were cut off, and at most {} ran at once",
        outcome.failed, outcome.cut_off, outcome.most_at_once
    );
}
