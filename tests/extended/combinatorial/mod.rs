//! The combinatorial test. It generates calls from the table of arguments, puts events around them, and checks seven rules:
//!
//! 1. **Not twice.** Work commits once for a result or a tick, and one body passes a point of no return.
//! 2. **No empty success.** A value has work behind it. A skip has that, or a job that is not due, or another holder of its key.
//! 3. **One answer.** All callers of a key with `remember` get the same value.
//! 4. **Not lost.** Once all is healthy, the work gets done, or an error names what a person must do. Work that is done does not run again.
//! 5. **It ends**, and leaves no lock, connection or task.
//! 6. **Mutual exclusion.** Bodies of one key do not overlap, none begins without its lock, and no lock is taken inside a transaction.
//! 7. **Errors are true.** A decline or an error that promises a rollback has no commit behind it. `InDoubt`, `InvalidCall` and `Lost` have a cause.
//!
//! `LOCK_CASE` replaces the generated cases with the one that a failure has printed.

mod bench;
mod calls;
mod choices;
mod database;
mod exceptions;
mod history;
mod pairs;
mod planted;
mod play;
mod rules;
mod site;
mod world;

use choices::Case;

fn given() -> Option<Vec<Case>> {
    Some(vec![Case::parse(&std::env::var("LOCK_CASE").ok()?)])
}

fn judge(cases: impl FnOnce() -> Vec<Case>) {
    bench::judge(&given().unwrap_or_else(cases));
}

#[test]
fn a_page_states_each_exception() {
    for (page, heading) in exceptions::EXCEPTIONS.iter().map(|it| it.stated) {
        let text = std::fs::read_to_string(format!("{}/../{page}", env!("CARGO_MANIFEST_DIR")));
        let line = format!("# {heading}\n");
        assert!(text.unwrap().contains(&line), "{page}: {heading}");
    }
}

/// Each of these has broken a rule, through a real or a planted bug.
const FOUND: &str = include_str!("found.txt");

mod crowded {
    #[test]
    fn the_cases_that_once_broke_a_rule_keep_them() {
        super::judge(|| super::FOUND.lines().map(super::Case::parse).collect());
    }

    #[test]
    fn each_pair_of_choices_keeps_the_rules() {
        match super::given() {
            Some(case) => drop(super::bench::judge(&case)),
            None => super::pairs::cover(super::bench::judge),
        }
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
