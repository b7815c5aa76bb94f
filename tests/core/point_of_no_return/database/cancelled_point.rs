//! A body cancels its point of no return, and then calls it again.

use super::*;

/// Returns whether the body has charged the card.
async fn charge_after(lease: Arc<Lease>, polls: Option<usize>) -> Result<(), bool> {
    if let Some(polls) = polls {
        dropped_after(polls, lease.point_of_no_return()).await;
    }
    Err(lease.point_of_no_return().await.is_ok())
}

#[tokio::test]
async fn either_the_call_or_its_retry_charges() {
    let (_postgres, db) = start().await;
    for polls in 0..20 {
        let mut charges = 0;
        for polls_of_call in [Some(polls), None] {
            let locks = alone();
            let lock = request(&locks, &format!("pay:{polls}"), 500).database(&db);
            let call = lock.run(move |lease| charge_after(lease, polls_of_call));
            charges += u8::from(call.await.unwrap().unwrap_err());
            locks.shutdown(HOUR).await;
        }
        assert_eq!(charges, 1, "after {polls} polls");
    }
}

#[tokio::test]
async fn either_the_call_or_its_retry_charges_with_a_marker_in_redis() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    // The response cannot arrive before the point is cancelled.
    fleet.proxies()[0].set(lock_tests::Mode::Delay {
        requests: Duration::ZERO,
        answers: Duration::from_millis(50),
    });

    let mut charges = 0;
    for polls in [Some(1), None] {
        let call = request(&locks, "pay", 500).run(move |lease| charge_after(lease, polls));
        charges += u8::from(call.await.unwrap().unwrap_err());
    }
    assert_eq!(charges, 1);
}
