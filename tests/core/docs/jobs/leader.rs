use std::time::Duration;

use lock_runtime::LockManager;

fn start_indexer(locks: &LockManager) {
    let leader = locks
        .lead("indexer")
        .name("indexer")
        .ttl(Duration::from_secs(15));
    tokio::spawn(leader.restart().run(|term| consume(term.fence())));
}
