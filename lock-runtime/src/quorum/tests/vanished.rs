//! Tests which late responses may report a vanished lock.

use tokio::time::sleep;

use super::*;
use crate::LockManager;
use crate::context::Context;
use crate::manager::ManagerInner;
use crate::node::MemoryNode;

/// Delays the first renewal or release, so that later requests overtake it, as they can after a redirect.
#[derive(Debug)]
struct Detour {
    node: Arc<MemoryNode>,
    delay: Mutex<Option<Duration>>,
}

impl Node for Detour {
    fn name(&self) -> &Arc<str> {
        self.node.name()
    }

    fn send(&self, request: &Arc<NodeCommand>, mut reply: ReplyTo) {
        let Some(delay) = self
            .delay
            .lock()
            .unwrap()
            .take_if(|_| request.counts_late())
        else {
            return self.node.send(request, reply);
        };
        reply.report_timeout(request);
        tokio::spawn(async move {
            sleep(delay).await;
            reply.report_missing_lock();
        });
    }

    not_used!();
}

/// The delayed request finds the lock missing.
fn manager(delay: Duration) -> LockManager {
    let node = Detour {
        node: Arc::new(MemoryNode::new()),
        delay: Mutex::new(Some(delay)),
    };
    let timeout = Duration::from_millis(250);
    let quorum = Quorum::new(
        vec![Arc::new(node)],
        timeout,
        Fences::default(),
        Context::new("", TTL, Runtime::of_caller()),
    );
    LockManager {
        inner: Arc::new(ManagerInner::new(quorum)),
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_counts_only_before_the_deadline_at_its_start() {
    for (delay, expected) in [(TTL / 2, 1), (TTL * 5 / 6, 0)] {
        let locks = manager(delay);
        let call = locks.lock("k").ttl(TTL).run(|_| sleep(2 * TTL));
        call.await.unwrap();
        assert_eq!(locks.stats().lost, expected, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_release_counts_only_until_it_is_resent() {
    for (delay, expected) in [(Duration::from_millis(1), 1), (TTL / 2, 0)] {
        let locks = manager(delay);
        let job = locks.lock("k").ttl(TTL).every(10 * TTL);
        job.run(async |_| ()).await.unwrap();
        sleep(TTL).await;
        assert_eq!(locks.stats().lost, expected, "{delay:?}");
    }
}
