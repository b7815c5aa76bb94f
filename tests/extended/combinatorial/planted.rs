//! Each rule can fail. These tests play a healthy case, and then change its history as a bug in the library would.

use super::choices::Case;
use super::exceptions::excusing;
use super::history::{Answer, Call, SECOND_JOB, Span, Story};
use super::rules::Broken::{self, *};
use super::rules::broken;
use super::site::Site;
use super::world::World;
use super::{bench, play};
use lock_runtime::{LockError, LockManager};
use std::sync::Arc;

#[track_caller]
fn assert_caught(case: &str, rule: Broken, bug: impl FnOnce(&mut Story)) {
    let mut story = bench::judge(&[Case::parse(case)]).remove(0);
    bug(&mut story);
    assert!(broken(&story).contains(&rule), "{story:#?}");
    assert_eq!(excusing(rule, &story), None, "{story:#?}");
}

/// The error that a call of this case gets. Errors cannot be built outside of the library.
fn error_of(case: &str, is_wanted: fn(&LockError) -> bool) -> Answer {
    let calls = bench::judge(&[Case::parse(case)]).remove(0).calls;
    let mut errors = calls
        .into_iter()
        .filter_map(|call| match (call.answer, call.point) {
            (Some(Answer::Error(error)), _) | (_, Some(Err(error))) => Some(error),
            _ => None,
        });
    Answer::Error(errors.find(is_wanted).unwrap())
}

async fn lost() -> Answer {
    let locks = LockManager::in_memory();
    let lease = locks.lock("key").acquire().await.unwrap();
    assert!(locks.force_release("key").await.unwrap().is_complete());
    Answer::Error(lease.extend().await.unwrap_err())
}

fn begin_body(call: &mut Call) {
    call.body = Some(call.span);
}

fn skip(call: &mut Call, answer: Answer) {
    (call.body, call.answer) = (None, Some(answer));
    (call.has_returned_ok, call.has_committed) = (false, false);
}

const PAYMENT: &str = "Kind: remember; Store: transaction";
const DATABASE_DOWN: &str = "Kind: tick; Store: transaction; Earlier: the database is away";

#[test]
fn work_that_happens_twice() {
    assert_caught(PAYMENT, CommitsTwice, |it| it.calls[1].has_committed = true);
    assert_caught("Kind: remember; Body: point", PassesTwice, |it| {
        it.calls[1].point = Some(Ok(()));
    });
}

#[test]
fn a_success_or_a_skip_without_work() {
    assert_caught(PAYMENT, EmptySuccess, |it| {
        it.calls[0].has_committed = false;
    });
    let done = error_of("Kind: tick", LockError::is_already_done);
    assert_caught(DATABASE_DOWN, DoneWithoutWork, |it| {
        skip(&mut it.calls[0], done);
    });
    let busy = error_of(
        "Kind: plain; Neighbour: same key; Moment: middle",
        LockError::is_busy,
    );
    assert_caught(DATABASE_DOWN, BusyWithoutHolder, |it| {
        skip(&mut it.calls[0], busy);
    });
    let not_due = error_of("Kind: cron; Days: 9", |it| {
        matches!(it, LockError::NotDue { .. })
    });
    assert_caught(DATABASE_DOWN, NotDueAlthoughDue, |it| {
        skip(&mut it.calls[0], not_due);
    });
}

#[test]
fn two_answers_for_one_key() {
    assert_caught(PAYMENT, TwoAnswers, |it| {
        it.calls[1].answer = Some(Answer::Value(1));
    });
}

#[test]
fn a_job_whose_run_is_not_stored() {
    for case in [
        "Kind: every; Store: transaction",
        "Kind: every; Later: redis is away",
    ] {
        assert_caught(case, RunsAgain, |it| begin_body(&mut it.calls[2]));
    }
}

#[test]
fn work_that_is_lost() {
    assert_caught("Kind: plain", FailsWithoutFault, |it| {
        skip(&mut it.calls[0], Answer::Failed);
    });
    assert_caught(DATABASE_DOWN, NeverDone, |it| {
        skip(&mut it.calls[2], Answer::Failed);
    });
}

#[test]
fn a_job_that_overtakes_another_in_a_short_outage() {
    let down = error_of(DATABASE_DOWN, |it| {
        matches!(it, LockError::DatabaseDown { .. })
    });
    assert_caught(
        "Kind: cron; Store: transaction; Around: repeat + second job",
        Overtakes,
        |it| {
            let (_, second) = it.events.iter().find(|it| it.0 == SECOND_JOB).unwrap();
            skip(&mut it.calls[0], down);
            it.calls.insert(0, it.calls[0].clone());
            it.calls[1].span.from = second.from + 1;
        },
    );
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "no lock is left")]
async fn a_lock_that_is_left_behind() {
    let postgres = lock_tests::Postgres::start();
    let site = Arc::new(Site::new(&postgres, "leak").await);
    let world = World::new(Case::default(), Arc::clone(&site)).await;
    site.redis
        .command::<()>(&["SET", &world.key, "never released"]);
    play::settle(&world).await;
}

#[test]
fn a_lock_that_excludes_no_other_replica() {
    for kind in ["plain", "keys"] {
        let case =
            format!("Kind: {kind}; Neighbour: same key; Moment: middle; Later: redis is empty");
        assert_caught(&case, Overlaps, |it| begin_body(&mut it.calls[1]));
    }
}

#[test]
fn a_flush_excuses_an_overlap_only_if_it_can_have_deleted_a_lock() {
    let mut story = bench::judge(&[Case::parse("Kind: plain")]).remove(0);
    let span = |from, until| Span {
        from,
        until: Some(until),
    };
    story.calls.truncate(2);
    // The first call stalls after taking its lock, so the second call's body begins first.
    story.calls[0].span = span(1, 8);
    story.calls[0].body = Some(span(6, 7));
    story.calls[1].span = span(4, 10);
    story.calls[1].body = Some(span(5, 9));
    for (at, is_excused) in [(0, false), (3, true), (11, false)] {
        story.events = vec![("redis is empty", span(at, at))];
        assert_eq!(excusing(Overlaps, &story).is_some(), is_excused, "at {at}");
    }
}

#[test]
fn a_job_that_runs_while_redis_is_down() {
    assert_caught(
        "Kind: every; Earlier: redis is away",
        RunsWithoutLock,
        |it| {
            let outage = it.spans("redis is away").next().unwrap();
            it.calls[0].body = Some(Span {
                from: outage.from + 1,
                ..outage
            });
        },
    );
}

#[test]
fn an_error_that_is_not_true() {
    let rolled_back =
        "Kind: plain; Store: transaction; Event: the database is away; Moment: last step";
    let rolled_back = error_of(rolled_back, |it| matches!(it, LockError::RolledBack { .. }));
    assert_caught(PAYMENT, CommitsDespiteError, |it| {
        it.calls[0].answer = Some(rolled_back);
    });
    let invalid = error_of("Kind: plain; Around: transaction", |it| {
        matches!(it, LockError::InvalidCall { .. })
    });
    let doubt = error_of("Kind: remember; Body: point + err", |it| {
        matches!(it, LockError::InDoubt { .. })
    });
    let lost = futures_executor::block_on(lost());
    for answer in [invalid, doubt, lost] {
        assert_caught(PAYMENT, ErrorWithoutCause, |it| {
            it.calls[1].answer = Some(answer);
        });
    }
}
