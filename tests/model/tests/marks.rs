//! Marks of a point of no return.

use lock_model::marks::Role::{Call, Clear, Transaction};
use lock_model::marks::{
    Flaw, Network, ONE_PASSES, Protocol, VISIBLE, every_state, finds_violation,
};

const TWO: Protocol = Protocol::new(&[Call, Call]);
const THREE: Protocol = Protocol::new(&[Call, Call, Call]);
const TRANSACTIONS: Protocol = Protocol::new(&[Transaction, Transaction, Transaction]);
const CLEARING: Protocol = Protocol::new(&[Call, Clear, Call]);
const AFTER_CLEARING: Protocol = Protocol::new(&[Clear, Call, Call]);

#[test]
fn only_one_call_passes() {
    every_state(THREE, 490_000);
}

#[test]
fn only_one_transaction_passes() {
    every_state(TRANSACTIONS, 12_000);
}

#[test]
fn a_clearing_lets_only_one_more_call_pass() {
    every_state(CLEARING, 210_000);
    every_state(AFTER_CLEARING, 200_000);
}

#[test]
fn the_lease_must_last_until_the_nodes_have_answered() {
    for protocol in [TWO, TRANSACTIONS] {
        finds_violation(ONE_PASSES, protocol.with(Flaw::LeaseIgnored));
    }
}

#[test]
fn a_body_without_its_lease_must_not_ask_for_a_mark() {
    finds_violation(ONE_PASSES, TRANSACTIONS.with(Flaw::AsksWithoutLease));
}

#[test]
fn the_promise_needs_right_clocks() {
    finds_violation(ONE_PASSES, TWO.and_wrong_clocks(Network::Any));
}

#[test]
fn with_wrong_clocks_a_node_with_a_result_must_refuse_a_mark() {
    let protocol = TWO.and_wrong_clocks(Network::ResultsArrive);
    every_state(protocol, 14_000);
    finds_violation(ONE_PASSES, protocol.with(Flaw::ResultIgnored));
}

#[test]
fn with_wrong_clocks_a_node_must_check_the_owner_of_the_lock() {
    let protocol =
        Protocol::new(&[Transaction, Transaction]).and_wrong_clocks(Network::NoLateLocks);
    every_state(protocol, 300);
    finds_violation(ONE_PASSES, protocol.with(Flaw::LockIgnored));
}

#[test]
fn a_node_must_keep_another_mark() {
    finds_violation(ONE_PASSES, TWO.with(Flaw::MarkIgnored));
}

#[test]
fn a_minority_is_not_enough() {
    finds_violation(ONE_PASSES, TWO.with(Flaw::MinorityIsEnough));
}

#[test]
fn a_body_must_take_back_only_its_own_mark() {
    for promise in [ONE_PASSES, VISIBLE] {
        finds_violation(promise, THREE.with(Flaw::TakesBackEarlierMarks));
    }
}

#[test]
fn a_mark_must_stay_until_a_majority_has_the_result() {
    for promise in [ONE_PASSES, VISIBLE] {
        finds_violation(promise, TWO.with(Flaw::DeletesEarly));
    }
}

#[test]
fn a_clearing_must_spare_later_marks() {
    for flaw in [Flaw::DeletesLaterMarks, Flaw::ClearingHidesLaterMarks] {
        finds_violation(ONE_PASSES, AFTER_CLEARING.with(flaw));
    }
}
