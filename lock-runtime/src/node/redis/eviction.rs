//! Warns about a server that evicts keys when its memory is full.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::config::ServerConfig;
use super::info::read_info;
use crate::telemetry::{log, report};

/// Warns, at most once per node, if the response to `INFO memory` shows an eviction policy, unless it also shows that
/// there is no memory limit. Managed services can hide their limit.
pub(super) fn warn_if_evicting(config: &ServerConfig, memory: redis::Value) {
    let memory: String = redis::from_redis_value(memory).unwrap_or_default();
    let info = read_info(&memory);
    let may_have_limit = info.maxmemory != Some(0);
    let evicts = may_have_limit && !matches!(&*info.eviction, "" | "noeviction");
    if evicts && !config.warned_of_eviction.swap(true, Ordering::Relaxed) {
        let node = Arc::clone(&config.name);
        let policy = info.eviction;
        report(move || {
            log!(warn,
                %node,
                %policy,
                "lock node evicts keys when it is full, so a lock can have two holders, and a job or a function with remember can run again; \
                 work through `tx` with remember, cron or tick still commits once; \
                 use a separate Redis with maxmemory-policy noeviction"
            );
        });
    }
}
