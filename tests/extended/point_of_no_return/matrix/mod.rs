//! A fault before and after each statement and each call of the provider, with clients that never retry.
//!
//! Each moment has its own process and its own payment. All stop at their moments, and then one fault hits them together.

mod gate;
mod overload;

use super::provider::{LIMIT, id};
use super::service::{Answer, Backend};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use gate::Gate;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Postgres, eventually, eventually_async};
use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

/// More than a payment has.
const MOMENTS: usize = 72;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Cut,
    Freeze,
    Kill,
    Crash,
    Failover,
}

/// What the processes do when the fault comes. A late call takes the steps of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    New,
    /// The card is charged, and the answer was lost.
    Finish,
    GiveUp,
}

/// `digit` chooses the provider. After the fault, the clocks move on by so many minutes.
async fn run(fault: Fault, work: Work, digit: usize, minutes: u32) {
    let mut backend = Backend::start(1).await;
    let payments: Vec<_> = (1..=MOMENTS).map(|it| format!("{it}{digit}:k")).collect();
    let locks = backend.fleet.patient_manager().await;
    let no_job = locks.lock("job:payments").acquire().await.unwrap();
    let healthy = backend.service("axum");
    let _healthy_process = healthy.start().await;
    let victims = stream::iter(0..MOMENTS).map(async |_| {
        let gate = Gate::start(backend.postgres.socket(), backend.provider.address.clone()).await;
        let mut service = backend.service("axum");
        service.variables.extend(gate.variables());
        let process = service.start().await;
        ((gate, service), process)
    });
    let (victims, mut processes): (Vec<_>, Vec<_>) = victims.buffered(4).unzip().await;
    backend.provider.lose_answers(true);
    for payment in payments.iter().filter(|_| work != Work::New) {
        if work == Work::Finish {
            assert_eq!(healthy.status(payment, 500).await, Some(500));
        } else {
            let customer = payment.trim_end_matches(":k");
            let open = format!(
                "INSERT INTO payments VALUES ('{}', {customer}, 500)",
                id(payment)
            );
            sqlx::query(sqlx::AssertSqlSafe(&*open))
                .execute(&backend.db)
                .await
                .unwrap();
        }
    }
    backend.provider.lose_answers(false);
    backend.let_minutes_pass(2).await;
    let mut standby = (fault == Fault::Failover).then(|| backend.postgres.synchronous_standby());

    let answered = Cell::new(0);
    let clients = victims
        .iter()
        .enumerate()
        .map(async |(moment, (gate, service))| {
            gate.close_at(moment);
            let answer = service.pay(&payments[moment], 500).await;
            answered.set(answered.get() + usize::from(!gate.is_closed()));
            answer
        });
    let gates: Vec<_> = victims.iter().map(|(gate, _)| gate).collect();
    let (answers, ()) = tokio::join!(join_all(clients), async {
        let stopped = || gates.iter().filter(|gate| gate.is_closed()).count();
        let have_stopped = || stopped() + answered.get() >= MOMENTS;
        eventually(4 * DEADLINE, "each process is at its moment", have_stopped).await;
        assert!((30..MOMENTS).contains(&stopped()), "{} moments", stopped());
        cause(
            fault,
            &gates,
            &mut processes,
            &mut backend.postgres,
            standby.as_mut(),
        )
        .await;
        drop(no_job);
        if fault == Fault::Freeze {
            backend.let_minutes_pass(minutes).await;
            until_finished(&backend, &payments, false).await;
            processes.iter_mut().for_each(Peer::resume);
        }
    });
    check(&backend, &payments, answers, digit, minutes).await;
}

async fn cause(
    fault: Fault,
    gates: &[&Gate],
    processes: &mut [Peer],
    postgres: &mut Postgres,
    standby: Option<&mut Postgres>,
) {
    let open = || gates.iter().for_each(|gate| gate.open());
    match (fault, standby) {
        (Fault::Cut, _) => return gates.iter().for_each(|gate| gate.cut()),
        (Fault::Freeze, _) => processes.iter_mut().for_each(Peer::pause),
        (Fault::Kill, _) => processes.iter_mut().for_each(Peer::kill),
        // The commits that wait for the standby are visible after the crash. The failover then loses them.
        (_, Some(standby)) => {
            standby.stop();
            open();
            let waiting = "SELECT count(*) >= 8 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
            eventually(DEADLINE, "commits wait", || postgres.query(waiting) == "t").await;
            postgres.crash();
            let waiting = waiting.replace('8', "1");
            eventually(4 * DEADLINE, "a call tries again", || {
                postgres.query(&waiting) == "t"
            })
            .await;
            postgres.stop();
            standby.start_again();
            standby.take_over_from(postgres);
        }
        (_, None) => postgres.crash(),
    }
    open();
}

/// Only one case needs a person: the mark is written, the provider cannot be asked again, and the lookup finds nothing.
async fn until_finished(backend: &Backend, payments: &[String], may_repeat: bool) {
    let open = concat!(
        "SELECT id, due > now() AND EXISTS (SELECT FROM lock_claims_v1 WHERE key = convert_to('pay:' || id, 'UTF8') ",
        "AND substr(receipt, 1, 6) = '1 mark') FROM payments WHERE outcome IS NULL",
    );
    let is_charged = |row: &str| {
        payments
            .iter()
            .any(|it| id(it) == row && !backend.provider.charges(it).is_empty())
    };
    eventually_async(
        Duration::from_mins(3),
        "each payment is booked or given up",
        || async {
            let open = sqlx::query_as(open).fetch_all(&backend.db).await;
            let mut open: Vec<(String, bool)> = open.map_err(|error| error.to_string())?;
            open.retain(|(row, was_tried)| !was_tried || may_repeat || is_charged(row));
            open.is_empty().then_some(()).ok_or(format!("{open:?}"))
        },
    )
    .await;
}

async fn check(
    backend: &Backend,
    payments: &[String],
    answers: Vec<Option<Answer>>,
    digit: usize,
    minutes: u32,
) {
    backend.let_minutes_pass(minutes).await;
    until_finished(backend, payments, digit == 2 && minutes < 300).await;
    let books =
        "SELECT id, outcome, wallets.cents FROM payments LEFT JOIN wallets USING (customer)";
    let books = eventually_async(DEADLINE, "the books", || {
        sqlx::query_as(books).fetch_all(&backend.db)
    });
    let books: Vec<(String, Option<String>, Option<i64>)> = books.await;
    for (payment, answer) in payments.iter().zip(answers) {
        let (_, outcome, balance) = books
            .iter()
            .find(|row| row.0 == id(payment))
            .cloned()
            .unwrap_or_default();
        let charges = backend.provider.charges(payment).into_iter();
        let charges: Vec<_> = charges.map(|it| format!(r#"{{"charge":{it}}}"#)).collect();
        let booked = Vec::from_iter(outcome.clone().filter(|it| it.contains("charge")));
        assert_eq!(charges, booked, "{payment}");
        assert_eq!(
            balance,
            booked.first().map(|_| i64::from(LIMIT) + 500),
            "{payment}"
        );
        match answer {
            Some((200, receipt)) => assert_eq!(outcome, Some(receipt), "{payment}"),
            Some((410, _)) => assert_eq!(outcome.as_deref(), Some(r#""givenup""#), "{payment}"),
            other => assert_matches!(
                other,
                None | Some((429 | 500 | 503, _)),
                "{payment}: {other:?}"
            ),
        }
    }
}

macro_rules! cases {
    ($module:ident: $($name:ident: $fault:ident $work:ident $digit:literal $minutes:literal,)+) => {
        mod $module {
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    Box::pin(super::run(super::Fault::$fault, super::Work::$work, $digit, $minutes)).await;
                }
            )+
        }
    };
}

cases! { heavy:
    kill_with_keys: Kill New 2 2,
    failover_without_keys: Failover New 3 2,
}

cases! { long:
    cut_new_with_keys: Cut New 2 2,
    cut_new_without_keys: Cut New 3 420,
    cut_finish_with_keys: Cut Finish 2 2,
    cut_finish_without_keys: Cut Finish 3 420,
    cut_give_up_without_keys: Cut GiveUp 3 2,
    freeze_new_with_keys: Freeze New 2 2,
    freeze_new_without_keys: Freeze New 3 2,
    freeze_finish_with_keys: Freeze Finish 2 2,
    freeze_finish_without_keys: Freeze Finish 3 2,
    freeze_give_up_without_keys: Freeze GiveUp 3 2,
    kill_new_with_keys: Kill New 2 420,
    kill_new_without_keys: Kill New 3 420,
    kill_finish_with_keys: Kill Finish 2 2,
    kill_finish_without_keys: Kill Finish 3 420,
    kill_give_up_without_keys: Kill GiveUp 3 2,
    crash_new_with_keys: Crash New 2 2,
    crash_new_without_keys: Crash New 3 420,
    crash_finish_with_keys: Crash Finish 2 2,
    crash_finish_without_keys: Crash Finish 3 420,
    crash_give_up_without_keys: Crash GiveUp 3 2,
    failover_new_with_keys: Failover New 2 2,
    failover_new_without_keys: Failover New 3 420,
    failover_finish_with_keys: Failover Finish 2 2,
    failover_finish_without_keys: Failover Finish 3 420,
    failover_give_up_without_keys: Failover GiveUp 3 2,
}
