//! Sends the same random requests to an in-memory node and a real server, and compares their responses and stored
//! state.

use lock_tests::RedisServer;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use redis::RedisConnectionInfo;
use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::node::redis::keys;
use crate::node::redis::{Address, Endpoint, RedisNode, tests::node};
use crate::node::testing::ask_if_missing;
use crate::node::{
    Announced, Content, Fence, Header, Kind, Order, PauseChange, Record, RecordValidity, Run,
    RunOutcome, StoredRecord, StoredResult,
};

const KEY: &str = "k";

/// The unit of all TTLs here. Times are rounded to whole hours, so the test's own running time does not matter.
const HOUR: Duration = Duration::from_hours(1);

fn rounded(time: Duration) -> Duration {
    HOUR * u32::try_from((time + HOUR / 2).as_secs() / HOUR.as_secs()).expect("a short time")
}

fn round_ages(run: &mut StoredRecord) {
    let record = Arc::make_mut(&mut run.record);
    for time in [&mut record.after_begin, &mut record.after_success] {
        *time = rounded((*time).min(HOUR * 1000));
    }
}

fn hours() -> impl Strategy<Value = Duration> {
    (1..4_u32).prop_map(|hours| HOUR * hours)
}

fn fence() -> impl Strategy<Value = Fence> {
    (1..6_u64, hours()).prop_map(|(token, ttl)| Fence { token, ttl })
}

fn job() -> impl Strategy<Value = Job> {
    let validity = prop_oneof![
        Just(RecordValidity::Always),
        Just(RecordValidity::Never),
        hours().prop_map(|time| RecordValidity::For(time + HOUR / 2))
    ];
    let tick = prop_oneof![4 => 0..3_u64, 1 => Just(1 << 45)];
    (tick, validity, any::<bool>(), hours()).prop_map(
        |(tick, validity, is_timestamp, retention)| Job {
            tick,
            validity,
            is_timestamp,
            retention,
        },
    )
}

fn record() -> impl Strategy<Value = Record> {
    let tick = prop_oneof![4 => 0..3_u64, 1 => any::<u64>()];
    let order = (0..3_u64, tick, 1..6_u64).prop_map(|(cleared, tick, token)| Order {
        cleared,
        tick,
        token,
    });
    (order, hours(), hours(), hours(), vec(any::<u8>(), 0..4)).prop_map(
        |(order, after_begin, after_success, every, owner)| Record {
            next_due: 0,
            order,
            after_begin,
            after_success,
            every,
            owner: LockOwner(owner.into()),
        },
    )
}

fn result() -> impl Strategy<Value = StoredResult> {
    let kind = select(&[Kind::Value, Kind::NoValue, Kind::Cleared]);
    let content = (kind, option::of("[0-9a-f]{64}"), vec(any::<u8>(), 0..4)).prop_map(
        |(kind, request, payload)| Content {
            kind,
            request_hash: request.map(|hash| hash.into_bytes().into()),
            payload: payload.into(),
        },
    );
    (1..6_u64, content.prop_map(Arc::new), hours(), 0..3).prop_map(
        |(token, content, left, mode)| StoredResult {
            token,
            content,
            left,
            is_chosen: mode == 1,
            keeps_lock: mode == 2,
        },
    )
}

fn action() -> impl Strategy<Value = Action> {
    let mode = select(&[
        ResultLookup::First { room: Some(1) },
        ResultLookup::IgnoreResult,
        ResultLookup::Clear,
    ]);
    let until = Instant::now() + HOUR;
    let acquire = |ttl, fence, lookup| Action::Acquire { ttl, fence, lookup };
    let renew = move |(ttl, fence)| Action::Renew { ttl, fence, until };
    let release = |keep, record| Action::Release {
        keep,
        was_held: true,
        is_retry: false,
        record,
    };
    prop_oneof![
        (hours(), option::of(fence())).prop_map(move |(ttl, fence)| acquire(ttl, fence, None)),
        (hours(), fence(), job()).prop_map(move |(ttl, fence, job)| acquire(
            ttl,
            Some(fence),
            Some(Lookup::Job(job))
        )),
        (hours(), option::of(fence())).prop_map(renew),
        fence().prop_map(Action::RaiseFence),
        option::of(hours()).prop_map(move |keep| release(keep, None)),
        record().prop_map(move |record| release(
            None,
            Some(StoredValue::Run(StoredRecord::new(record)))
        )),
        Just(Action::ReadOwner),
        (1..4_u64, 0..4_u64, hours()).prop_map(|(token, cleared, ttl)| Action::Mark {
            token,
            cleared,
            ttl
        }),
        (0..4_u64, 1..4_u64).prop_map(|(from, to)| Action::Unmark(from..=to)),
        (hours(), fence(), mode).prop_map(move |(ttl, fence, mode)| acquire(
            ttl,
            Some(fence),
            Some(Lookup::Result(mode))
        )),
        result().prop_map(move |result| release(None, Some(StoredValue::Result(result)))),
    ]
}

#[derive(Clone, Debug)]
enum Request {
    Call(Action),
    /// A forced release, or a change to the pause.
    Operator(Option<PauseChange>, Duration),
}

fn request() -> impl Strategy<Value = Request> {
    let pause = option::of(select(&[PauseChange::Set, PauseChange::Shorten]));
    prop_oneof![
        9 => action().prop_map(Request::Call),
        1 => (pause, hours()).prop_map(|(pause, keep)| Request::Operator(pause, keep)),
    ]
}

/// Sends `request`. Returns the response and the node's resulting state, with their
/// times rounded for comparison, and whether the node reported a missing lock.
async fn step(
    node: Arc<dyn Node>,
    owner: &Arc<Ownership>,
    request: Request,
) -> (Option<Result<Answer, NodeError>>, KeyState, bool) {
    let deadline = Deadline::within(HOUR);
    let mut answer = None;
    let mut is_missing = false;
    match request {
        Request::Call(action) => {
            let response;
            (response, is_missing) =
                ask_if_missing(&*node, &NodeCommand::new(owner, action, deadline)).await;
            answer = Some(response);
        }
        Request::Operator(Some(change), time) => {
            let paused = Arc::clone(&node).pause(KEY.into(), change, time, deadline);
            paused.await.expect("the node answers");
        }
        Request::Operator(None, keep) => {
            let request = ForceReleaseRequest {
                key: KEY.into(),
                keep,
                refused: None,
                deadline,
            };
            Arc::clone(&node)
                .force_release(Arc::new(request))
                .await
                .expect("the node answers");
        }
    }
    let round = |time: &mut Duration| *time = rounded(*time);
    match &mut answer {
        Some(Ok(
            Answer::Done(stored)
            | Answer::Granted {
                record: Some(stored),
                ..
            },
        )) => round(stored.left_mut()),
        Some(Ok(Answer::Ahead(time) | Answer::Marked(time))) => *time = Duration::ZERO,
        _ => {}
    }
    let mut state = node
        .inspect(KEY.into(), deadline)
        .await
        .expect("the node answers");
    if let Some(Ok(
        Answer::Done(StoredValue::Run(run))
        | Answer::Granted {
            record: Some(StoredValue::Run(run)),
            ..
        },
    )) = &mut answer
    {
        round_ages(run);
    }
    state.record.iter_mut().for_each(round_ages);
    let lock = state
        .holder
        .as_mut()
        .and_then(|holder| holder.remaining.as_mut());
    let record = state.record.as_mut().map(|stored| &mut stored.left);
    let result = state.result.as_mut().map(|stored| &mut stored.left);
    [
        lock,
        record,
        result,
        state.mark.as_mut().map(|stored| &mut stored.left),
    ]
    .into_iter()
    .flatten()
    .for_each(round);
    (answer, state, is_missing)
}

fn start() -> (RedisServer, Runtime, Arc<RedisNode>, TestRunner) {
    let server = RedisServer::options().everything_permitted().start();
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let endpoint = Endpoint::Server(Address::Tcp("127.0.0.1".into(), server.port()));
    let redis = runtime.block_on(async { node(endpoint, RedisConnectionInfo::default()) });
    let config = Config {
        cases: 200,
        max_shrink_iters: 300,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    };
    (server, runtime, redis, TestRunner::new(config))
}

#[test]
fn both_answer_and_store_the_same() {
    let (server, runtime, redis, mut runner) = start();
    let steps = vec((0..2_usize, request()), 1..20);
    let result = runner.run(&steps, |steps| {
        server.flush();
        let memory = Arc::new(MemoryNode::new());
        let owners = [owner(KEY), owner(KEY)];
        for (caller, request) in steps {
            let real = runtime.block_on(step(redis.clone(), &owners[caller], request.clone()));
            prop_assert_eq!(
                runtime.block_on(step(memory.clone(), &owners[caller], request)),
                real
            );
            let fence = keys::fence(KEY);
            let ttl = u64::try_from(server.pttl(&fence))
                .ok()
                .map(Duration::from_millis);
            let state = memory.state().expect("it is available");
            let own = state
                .fences
                .by_key
                .get(KEY)
                .map(|(_, end)| *end - Instant::now());
            prop_assert_eq!(own.map(rounded), ttl.map(rounded));
        }
        Ok(())
    });
    result.expect("no difference");
}

fn runs_update() -> impl Strategy<Value = RunsUpdate> {
    let owner = |id: u8| LockOwner(format!("{id:032} web running {id}").as_bytes().into());
    let outcomes = select(&[RunOutcome::Running, RunOutcome::Failed]);
    let run = (0..14_u8, outcomes).prop_map(move |(id, outcome)| Run {
        owner: owner(id),
        tick: None,
        due: None,
        started: UNIX_EPOCH,
        age: Duration::ZERO,
        duration: None,
        outcome,
    });
    let header = prop_oneof![
        3 => (0..2_u64, hours()).prop_map(|(schedule, time)| Header::Scheduled { schedule, overdue: UNIX_EPOCH + time }),
        9 => option::of(0..2_u8).prop_map(move |id| Header::after(id.map(owner).as_ref())),
    ];
    let success = option::of((0..14_u8).prop_map(owner));
    let parts = (
        option::weighted(0.7, run),
        option::of(header),
        success,
        hours(),
    );
    let announced = (0..4_u64, any::<bool>()).prop_map(|(job, postpones)| {
        let announced = Announced {
            job: (job < 3).then_some(job),
            made: UNIX_EPOCH,
            name: "1 @announced 1 1 running".to_owned(),
            schedule: String::new(),
        };
        ((job > 0).then_some(announced), postpones)
    });
    (parts, announced).prop_map(|((run, header, success, ttl), (announced, postpones))| {
        RunsUpdate {
            run,
            header,
            postpones,
            announced,
            success,
            ttl,
        }
    })
}

#[test]
fn both_store_the_same_runs() {
    let (server, runtime, redis, mut runner) = start();
    let result = runner.run(&vec(runs_update(), 1..30), |updates| {
        server.flush();
        let memory = Arc::new(MemoryNode::new());
        for update in &updates {
            let stored = async |node: Arc<dyn Node>| {
                let updated = Arc::clone(&node).update_runs(KEY.into(), update, HOUR);
                updated.await.expect("the node answers");
                let text = node.get(KEY.into(), Deadline::within(HOUR)).await;
                let text = text.expect("the node answers")?;
                Some((String::from_utf8(text.bytes), rounded(text.remaining)))
            };
            let real = runtime.block_on(stored(redis.clone()));
            prop_assert_eq!(runtime.block_on(stored(memory.clone())), real);
        }
        Ok(())
    });
    result.expect("no difference");
}

#[test]
fn the_script_and_the_client_read_the_same_records() {
    let (server, runtime, redis, mut runner) = start();
    let damage = (0..90_usize, 0..3_usize, "[0-9 x+-]{0,3}|9{20}");
    let result = runner.run(&(record(), damage), |(record, (at, removed, inserted))| {
        let mut text = record.text();
        prop_assert_eq!(Record::read(&text), Ok(record));
        text.splice(
            at.min(text.len())..text.len().min(at + removed),
            inserted.bytes(),
        );
        let text = String::from_utf8_lossy(&text);
        server.flush();
        let _: String = server.command(&["SET", &keys::record(KEY), &text]);
        let job = Job {
            tick: 0,
            validity: RecordValidity::Always,
            is_timestamp: false,
            retention: HOUR,
        };
        let action = Action::Acquire {
            ttl: HOUR,
            fence: Some(Fence {
                token: 1,
                ttl: HOUR,
            }),
            lookup: Some(Lookup::Job(job)),
        };
        let (answer, state, _) =
            runtime.block_on(step(redis.clone(), &owner(KEY), Request::Call(action)));
        let is_unreadable = Record::read(text.as_bytes()).is_err();
        prop_assert_eq!(answer == Some(Ok(Answer::Unreadable)), is_unreadable);
        prop_assert_eq!(state.is_unreadable, is_unreadable);
        Ok(())
    });
    result.expect("no difference");
}

/// Each request is sent twice, as after a lost response.
#[test]
fn each_answer_that_replicas_must_confirm_follows_a_write() {
    let (server, runtime, redis, mut runner) = start();
    let writes = || {
        let info: String = server.command(&["INFO", "persistence"]);
        let line = info.lines().find(|line| line.starts_with("rdb_changes"));
        line.expect("a count of writes").to_owned()
    };
    let result = runner.run(&vec(action(), 1..10), |actions| {
        server.flush();
        let owner = owner(KEY);
        for action in actions.iter().flat_map(|action| [action, action]) {
            let before = writes();
            let request = NodeCommand::new(&owner, action.clone(), Deadline::within(HOUR));
            let (answer, _) = runtime.block_on(ask_if_missing(&*redis, &request));
            let needs_write = match (action, answer) {
                // With replicas, a repeated `SET NX` is an error.
                (Action::Acquire { fence: None, .. }, _) => false,
                (Action::Release { record, .. }, Ok(Answer::Released { .. })) => record.is_some(),
                (_, answer) => matches!(answer, Ok(Answer::Granted { .. })),
            };
            prop_assert!(!needs_write || writes() != before, "{action:?}");
        }
        Ok(())
    });
    result.expect("each one writes");
}
