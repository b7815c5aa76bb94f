//! Tests for how long a release is retried. The clock is paused, so all durations are exact.

use std::sync::Arc;

use tokio::time::sleep;

use super::TTL;
use crate::context::TestMode;
use crate::manager::{LockManager, embedded};
use crate::node::MemoryNode;

#[tokio::test(start_paused = true)]
async fn the_record_of_a_job_is_stored_after_an_outage_of_three_ttls() {
    let nodes = [(); 5].map(|()| Arc::new(MemoryNode::new()));
    let set_available = |is_available| {
        for node in &nodes {
            node.set_available(is_available);
        }
    };
    let job = || {
        let inner = embedded(nodes.clone(), TestMode::InMemory).inner;
        LockManager { inner }.lock("job").ttl(TTL).tick(1)
    };

    let first = job();
    let ran = first.clone().run(async |_| set_available(false));
    ran.await.expect("it is due");
    sleep(3 * TTL).await;
    set_available(true);
    sleep(TTL).await;

    let error = job().run(|_| async {}).await.expect_err("it has run");
    assert!(error.is_already_done(), "{error}");
}
