//! Rows 19 to 24: what a slow server, or a sick or busy service replica, costs the other replicas.
//!
//! A replica is a manager with default settings and its own connections. The loads are light, so the variants of a
//! row run at the same time, each on its own servers and with the same random seed.

mod bank;
mod calls;
pub(crate) mod late_replica;
mod network;
pub(crate) mod no_database;
pub(crate) mod no_redis;
pub(crate) mod semaphore;
pub(crate) mod slow_first_node;

use std::time::Duration;

use futures_util::future::join_all;
use lock_benches::results::Results;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The delay between the starts of two variants. Without it, their calls would all need the CPU at the same instant.
const STAGGER: Duration = Duration::from_millis(370);

/// Sets up all variants, and only then measures them together, because starting a server blocks the thread.
pub(crate) async fn side_by_side<V, S, R>(
    variants: &[(&'static str, V)],
    set_up: impl AsyncFn(&V) -> S,
    measure: impl AsyncFn(&S, &V) -> R,
) -> Vec<Results<R>> {
    let mut prepared = Vec::new();
    for (name, variant) in variants {
        prepared.push((*name, variant, set_up(variant).await));
    }
    let measure = &measure;
    let runs = prepared
        .iter()
        .zip(0_u32..)
        .map(|((name, variant, setup), index)| async move {
            tokio::time::sleep(STAGGER * index).await;
            Results {
                name,
                rounds: vec![measure(setup, variant).await],
            }
        });
    join_all(runs).await
}
