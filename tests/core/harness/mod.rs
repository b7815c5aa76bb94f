//! Tests of the harness's proxy, ports and child processes, whose faults no other test would notice.

mod client;
mod ports;
mod processes;
mod proxy;
mod test_script;

use std::time::Duration;

/// How long a test waits for a response that must not arrive. A response on this machine takes much less.
const SILENCE: Duration = Duration::from_millis(150);
