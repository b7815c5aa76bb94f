//! Tracks which pools cannot reach their database, so that calls do not hold locks while they wait for those pools.
//!
//! This is only a hint. It makes a call [`probe`] the pool rather than fail outright, so a wrong hint costs one probe
//! and one more acquisition.
//!
//! A pool counts as unreachable once a call has waited at least 250 ms without a connection and then failed or been
//! cancelled, unless the pool served another call meanwhile. Later calls retry a pool timeout without their lock until
//! `wait` is spent, which is one day for `forever`, and at most one `ttl` inside another lock.
//!
//! Some calls still hold a lock while they wait: those before the outage is detected, those on a pool that is merely
//! overloaded, jobs, calls with `hold_at_least`, enclosing functions and a second attribute. A pooler that holds a
//! statement for longer than about `ttl` fails the call, even if it has `wait` left.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::limits::{Limits, RowWait};
use super::retry::TableLock;
use super::statements::PING;
use super::tries::{FirstStatements, open};
use super::{Database, DatabaseError, Session};
use crate::error::LockError;
use crate::key::LockKey;
use crate::util::mutex::Locked;

/// The minimum duration of a failed request that marks its pool as unreachable. A call that fails faster holds its lock
/// too briefly to block other replicas.
pub(crate) const SLOW_FAILURE: Duration = Duration::from_millis(250);

const MAX_POOLS: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PoolId {
    Address(usize),
    /// The name of the guarded function, used if the driver cannot identify its pool.
    Function(&'static str),
}

/// The state of each pool that has not responded since a call last tried to use it.
#[derive(Debug, Default)]
pub(crate) struct PoolHealth(Mutex<HashMap<PoolId, State>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    WaitingSince(Instant),
    Unreachable,
}

impl PoolHealth {
    pub(crate) fn is_unreachable(&self, pool: PoolId) -> bool {
        self.0.locked().get(&pool) == Some(&State::Unreachable)
    }

    pub(crate) fn record_request(&self, pool: PoolId, now: Instant) {
        let mut pools = self.0.locked();
        // Bound the map, because nothing else removes a pool that was dropped during an outage.
        if pools.len() >= MAX_POOLS {
            pools.clear();
        }
        pools.entry(pool).or_insert(State::WaitingSince(now));
    }

    pub(crate) fn record_response(&self, pool: PoolId) {
        self.0.locked().remove(&pool);
    }

    /// Marks the pool as unreachable after a slow failure, unless it has served another call since `began`. Such a pool
    /// is only overloaded, and probes would add to its load.
    pub(crate) fn record_failure(&self, pool: PoolId, began: Instant, elapsed: Duration) {
        if elapsed >= SLOW_FAILURE
            && let Some(state) = self.0.locked().get_mut(&pool)
            && matches!(*state, State::WaitingSince(since) if since <= began)
        {
            *state = State::Unreachable;
        }
    }
}

/// Checks out a connection and pings it within `limits`, then returns it to the pool. `key` is only used in errors.
pub(crate) async fn probe(
    database: &impl Database,
    limits: Limits<'_>,
    key: &LockKey,
) -> Result<(), LockError> {
    open(database, limits, key, &Ping).await.map(drop)
}

/// Runs a trivial query, because a pool may hand out a connection without testing it.
struct Ping;

impl FirstStatements for Ping {
    type Found = ();

    fn locks_rows(&self) -> bool {
        false
    }

    async fn attempt(
        &self,
        session: &mut impl Session,
        _: &mut TableLock,
        _: RowWait,
    ) -> Result<(), DatabaseError> {
        session.query(PING, &[]).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_that_serves_other_calls_is_not_unreachable() {
        let health = PoolHealth::default();
        let pool = PoolId::Address(1);
        let began = Instant::now();
        let later = began + SLOW_FAILURE;
        health.record_request(pool, began);
        health.record_response(pool);
        health.record_request(pool, later);
        health.record_failure(pool, began, 2 * SLOW_FAILURE);
        assert!(!health.is_unreachable(pool));
        health.record_failure(pool, later, 2 * SLOW_FAILURE);
        assert!(health.is_unreachable(pool));
    }

    #[test]
    fn a_steady_stream_of_calls_does_not_hide_an_outage() {
        let health = PoolHealth::default();
        let pool = PoolId::Address(1);
        let began = Instant::now();
        health.record_request(pool, began);
        health.record_request(pool, began + SLOW_FAILURE / 2);
        health.record_failure(pool, began, SLOW_FAILURE);
        assert!(health.is_unreachable(pool));
    }

    #[test]
    fn dropped_pools_do_not_accumulate() {
        let health = PoolHealth::default();
        for address in 0..=MAX_POOLS {
            health.record_request(PoolId::Address(address), Instant::now());
        }
        assert!(health.0.locked().len() <= MAX_POOLS);
    }
}
