//! Results of calls with `remember`.

use lock_model::results::Role::{Again, Call, Clear, LongCall};
use lock_model::results::{
    CLEARED, Flaw, ONCE, OUTLIVES, Protocol, SAME, UNDER_LEASE, every_state, finds_violation,
};

const TWO: Protocol = Protocol::new(&[(Call, 1), (Call, 2)]);
const EQUAL_TOKENS: Protocol = Protocol::new(&[(Call, 1), (Call, 1)]);
const THREE: Protocol = Protocol::new(&[(Call, 1), (Call, 2), (Call, 3)]);
const AGAIN: Protocol = Protocol::new(&[(Call, 1), (Call, 2), (Again, 3)]);
const CLEARING: Protocol = Protocol::new(&[(LongCall, 1), (Clear, 2), (Call, 3)]);
const CLEARING_OF_TWO: Protocol = Protocol::new(&[(LongCall, 1), (Call, 2), (Clear, 3)]);

#[test]
fn two_calls_that_raise_their_tokens_get_the_same_result() {
    every_state(TWO.raises(3), 4_500);
    every_state(EQUAL_TOKENS.raises(3), 11_000);
}

#[test]
fn three_calls_get_the_same_result() {
    every_state(THREE, 135_000);
}

#[test]
fn a_holder_may_propose_its_result_again() {
    every_state(AGAIN, 9_000);
}

#[test]
fn a_body_whose_lease_lasts_is_not_repeated() {
    every_state(THREE.and_lasting_lease(), 100_000);
    every_state(AGAIN.and_lasting_lease(), 9_000);
}

#[test]
fn a_node_that_refuses_the_result_of_its_holder_must_keep_the_lock() {
    finds_violation(
        UNDER_LEASE,
        THREE.and_lasting_lease().with(Flaw::RefusalFreesLock),
    );
}

#[test]
fn a_cleared_result_stays_cleared() {
    every_state(CLEARING, 100_000);
}

#[test]
fn a_body_must_not_begin_without_an_accepted_token() {
    finds_violation(SAME, EQUAL_TOKENS.with(Flaw::TokenNotAccepted));
}

#[test]
fn a_larger_token_must_read_the_result_again() {
    let behind = Protocol::new(&[(Call, 2), (Call, 1), (Again, 3)]);
    finds_violation(SAME, behind.raises(1).with(Flaw::RaiseWithoutRead));
}

#[test]
fn a_node_that_refused_must_get_the_confirmed_result() {
    finds_violation(ONCE, THREE.and_data_loss().with(Flaw::RefusalIsFinal));
}

#[test]
fn one_answer_is_not_enough() {
    finds_violation(SAME, THREE.with(Flaw::OneAnswerIsEnough));
}

#[test]
fn the_largest_token_of_a_majority_is_not_enough() {
    finds_violation(SAME, THREE.with(Flaw::LargestTokenIsEnough));
}

#[test]
fn the_holder_must_wait_for_a_majority() {
    finds_violation(SAME, TWO.with(Flaw::HolderReturnsEarly));
}

#[test]
fn a_node_must_check_the_token_even_of_the_owner_of_the_lock() {
    finds_violation(SAME, TWO.with(Flaw::LockReplacesFence));
}

#[test]
fn a_node_must_refuse_a_result_after_a_larger_token() {
    finds_violation(SAME, TWO.with(Flaw::FenceIgnored));
}

#[test]
fn a_holder_must_write_back_the_result_that_it_finds() {
    finds_violation(SAME, AGAIN.with(Flaw::HolderKeepsOwnResult));
}

#[test]
fn a_clearing_must_not_delete_the_result() {
    finds_violation(CLEARED, CLEARING.with(Flaw::ClearingDeletes));
}

#[test]
fn a_clearing_must_outlive_the_result() {
    finds_violation(OUTLIVES, CLEARING.with(Flaw::ClearingEndsEarly));
}

#[test]
fn a_clearing_must_outlive_each_result_that_it_sees() {
    finds_violation(
        OUTLIVES,
        CLEARING_OF_TWO.with(Flaw::ClearingOutlivesOnlyLatest),
    );
}

#[test]
fn a_result_must_outlive_the_clearing() {
    finds_violation(OUTLIVES, CLEARING.with(Flaw::LifeShortened));
}

/// These visit many more states. `scripts/prove` runs them.
mod long {
    use super::*;

    #[test]
    fn a_clearing_of_two_results_breaks_no_promise() {
        every_state(CLEARING_OF_TWO, 75_000);
    }

    #[test]
    fn three_calls_with_a_larger_token_and_data_loss_break_no_promise() {
        every_state(THREE.raises(1).and_data_loss(), 700_000);
    }

    #[test]
    fn a_second_proposal_within_the_lease_admits_no_other_body() {
        let all = Protocol::new(&[(Call, 1), (Call, 2), (Again, 3), (Call, 4)]);
        every_state(all.and_lasting_lease(), 13_000_000);
    }

    #[test]
    fn a_second_proposal_with_a_larger_token_breaks_no_promise() {
        every_state(AGAIN.raises(1), 35_000);
    }

    #[test]
    fn a_clearing_with_a_larger_token_breaks_no_promise() {
        every_state(CLEARING.raises(1), 550_000);
    }

    #[test]
    fn a_second_proposal_after_a_clearing_breaks_no_promise() {
        every_state(
            Protocol::new(&[(LongCall, 1), (Clear, 2), (Call, 3), (Again, 4)]),
            1_200_000,
        );
    }
}
