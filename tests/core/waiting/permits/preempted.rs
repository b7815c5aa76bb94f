//! Two callers always get two permits, even if one of them is preempted while it returns a permit that it did not need.

use super::one_of;
use lock_tests::allocator::interrupt_at;
use lock_tests::{DEADLINE, Fleet, Mode, eventually};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

static WAS_PREEMPTED: AtomicBool = AtomicBool::new(false);

fn preempt() {
    WAS_PREEMPTED.store(true, SeqCst);
    thread::sleep(Duration::from_millis(100));
}

#[tokio::test]
async fn an_unused_offer_causes_no_false_busy() {
    let fleet = Fleet::start(1).behind_proxies();
    let (locks, proxy) = (fleet.patient_manager().await, &fleet.proxies()[0]);
    for step in 1.. {
        // The second caller is offered the first one's permit while its request for the other permit is in flight.
        let first = one_of(&locks, 2).acquire().await.unwrap();
        proxy.set(Mode::HoldAnswers);
        let mut second = Box::pin(one_of(&locks, 2).acquire());
        assert!(futures_util::poll!(&mut second).is_pending());
        drop(first);
        proxy.set(Mode::Pass);

        WAS_PREEMPTED.store(false, SeqCst);
        let runtime = tokio::runtime::Handle::current();
        let second = tokio::task::spawn_blocking(move || {
            interrupt_at(step, preempt);
            let lease = runtime.block_on(second);
            interrupt_at(0, preempt);
            lease
        });
        let has_stopped = || WAS_PREEMPTED.load(SeqCst) || second.is_finished();
        eventually(DEADLINE, "the second caller has stopped", has_stopped).await;

        let third = one_of(&locks, 2).acquire().await;
        for lease in [third, second.await.unwrap()] {
            let lease = lease.unwrap_or_else(|error| panic!("at allocation {step}: {error}"));
            lease.release().await.unwrap();
        }
        fleet.assert_no_keys("*exports*").await;
        if !WAS_PREEMPTED.load(SeqCst) {
            assert!(step > 1, "the allocator interrupts nothing");
            break;
        }
    }
}
