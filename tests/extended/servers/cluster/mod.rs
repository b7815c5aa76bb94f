//! A Redis Cluster is one node: locks work on all of its servers, while slots move, and when primaries fail.

mod behind_tls;
mod failover;
mod heavy {
    mod contention;
}
mod operations;
mod reshard;
mod seeds;

use super::{TTL, assert_refused, manager};
