//! The judge of combinations. It generates calls from the table of arguments, puts events around them, and checks five rules:
//!
//! 1. **Not twice.** Work commits once for a result or a tick, and one body passes a point of no return.
//! 2. **No empty success.** A value has work behind it. A skip has that, or a job that is not due, or another holder of its key.
//! 3. **One answer.** All callers of a key with `remember` get the same value.
//! 4. **Not lost.** Once all is healthy, the work gets done, or an error names what a person must do. Work that is done does not run again.
//! 5. **It ends**, and leaves no lock, connection or task.
//!
//! `LOCK_CASE` replaces the generated cases with the one that a failure has printed.

mod bench;
mod calls;
mod choices;
mod database;
mod exceptions;
mod history;
mod play;
mod rules;
mod site;
mod world;

use choices::Case;

fn judge(cases: impl FnOnce() -> Vec<Case>) {
    let given = std::env::var("LOCK_CASE").map(|case| vec![Case::parse(&case)]);
    bench::judge(&given.unwrap_or_else(|_| cases()));
}

#[test]
fn a_page_states_each_exception() {
    for (page, words) in exceptions::EXCEPTIONS.iter().map(|it| it.stated) {
        let text = std::fs::read_to_string(format!("{}/../{page}", env!("CARGO_MANIFEST_DIR")));
        assert!(text.unwrap().contains(words), "{page}: {words}");
    }
}

/// Each of these has broken a rule.
const FOUND: &str = include_str!("found.txt");

mod crowded {
    #[test]
    fn the_cases_that_once_broke_a_rule_keep_them() {
        super::judge(|| super::FOUND.lines().map(super::Case::parse).collect());
    }

    #[test]
    fn each_pair_of_choices_keeps_the_rules() {
        super::judge(super::choices::each_pair);
    }
}

mod long {
    #[test]
    fn drawn_cases_keep_the_rules() {
        let seeds = 1..=lock_tests::effort() as u64;
        super::judge(|| {
            seeds
                .flat_map(|seed| super::choices::drawn(seed, 1000))
                .collect()
        });
    }
}
