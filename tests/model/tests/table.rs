//! Marks and results in the table.

use lock_model::table::{
    Flaw, NO_NEEDLESS_DOUBT, ONE_ANSWER, ONE_CHARGE, Rule, VISIBLE, every_state, finds_violation,
};

#[test]
fn no_card_is_charged_twice_at_either_kind_of_provider() {
    for detects_repeats in [false, true] {
        let flaw = None;
        every_state(
            Rule {
                detects_repeats,
                flaw,
            },
            35_000,
        );
    }
}

#[test]
fn each_part_of_the_rule_is_needed() {
    for (flaw, detects_repeats, promise) in [
        (Flaw::NoPin, true, ONE_CHARGE),
        (Flaw::NoPin, true, VISIBLE),
        (Flaw::PassesWithoutAnswer, false, ONE_CHARGE),
        (Flaw::TakesBackWithoutLock, false, NO_NEEDLESS_DOUBT),
        (Flaw::TakesBackAnyMark, false, ONE_CHARGE),
        (Flaw::MarkReplacesResult, false, ONE_CHARGE),
        (Flaw::LastResultStays, true, ONE_ANSWER),
    ] {
        let flaw = Some(flaw);
        finds_violation(
            promise,
            Rule {
                detects_repeats,
                flaw,
            },
        );
    }
}
