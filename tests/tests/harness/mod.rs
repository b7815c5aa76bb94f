//! Tests of the proxy and the ports of the harness, whose faults no other test would notice.

mod client;
mod ports;
mod proxy;

use std::time::Duration;

/// How long a test waits for a response that must not arrive. A response on this machine takes much less.
const SILENCE: Duration = Duration::from_millis(150);
