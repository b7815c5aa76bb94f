//! Builds the call of a case by hand, with the lock around it and its body.

mod once_per;

use super::choices::{Choice, LONG_OUTAGE, is_transaction};
use super::database::Watched;
use super::history::{Answer, Call, SECOND_JOB, Span};
use super::world::{DAY, Replica, SHORT_TTL, World};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_runtime::__private::running_lease;
use lock_runtime::transaction::{Dialect, Isolation, TransactionRequest};
use lock_runtime::{Lease, LockError, LockRequest, Once, Remembered};
use sqlx::{AnyConnection, Connection};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// No lock ends by itself while a case runs, unless an outage is to outlast it.
const TTL: Duration = Duration::from_mins(1);

/// Longer than the days that can pass.
const LONG: Duration = DAY.saturating_mul(360);

type Ended<T = usize> = Result<Result<T, ()>, LockError>;

#[derive(Clone)]
pub(super) struct Caller {
    world: Arc<World>,
    replica: Arc<Replica>,
    store: &'static str,
    has_other_key: bool,
    called: Instant,
    _running: Arc<()>,
}

impl Caller {
    pub(super) fn new(world: &Arc<World>, replica: usize) -> Self {
        Self {
            world: Arc::clone(world),
            replica: Arc::clone(&world.replicas[replica]),
            store: world.case.get(Choice::Store),
            has_other_key: false,
            called: Instant::now(),
            _running: Arc::clone(&world.history.running),
        }
    }

    pub(super) fn neighbour(world: &Arc<World>) -> BoxFuture<'static, ()> {
        let mut caller = Self::new(world, 2);
        match world.case.get(Choice::Neighbour) {
            "none" => return async {}.boxed(),
            "other key" => caller.has_other_key = true,
            "before a rollout" => caller.store = world.case.earlier_store(),
            _ => {}
        }
        caller.call().map(drop).boxed()
    }

    /// The call, in what the case has around it.
    pub(super) async fn enclosed(self) {
        let (world, locks) = (Arc::clone(&self.world), self.replica.locks.clone());
        let (key, around) = (
            format!("{}:around", world.key),
            world.case.get(Choice::Around),
        );
        let (lock, caller) = (locks.lock(&key).ttl(TTL), self.clone());
        let inner = move |lease: Arc<Lease>| {
            *caller.world.enclosing.lock().unwrap() = Arc::downgrade(&lease);
            let is_job = caller.is_job();
            caller.clone().call().map(move |answer| match answer {
                // Its other work fails.
                _ if around == "failing job" => Err(()),
                Answer::Value(_) => Ok(()),
                // An inner job skips.
                Answer::Error(error) if is_job && error.is_for_on_busy() => Ok(()),
                _ => Err(()),
            })
        };
        let began = world.history.now();
        let ended = match around {
            "nothing" => return drop(self.call().await),
            "repeat" | "repeat + second job" => return self.repeated().await,
            "lock" => lock.run(inner).await,
            "job" | "failing job" => self.cron(lock).catch_up(LONG).run(inner).await,
            "transaction" => {
                lock.transaction(self.database())
                    .run(move |_, lease| inner(lease).boxed())
                    .await
            }
            "transaction + permit" => {
                let permit = locks.lock(format!("{key}:permit")).ttl(TTL).permits(2);
                let with_permit =
                    async move |lease| permit.run(|_| inner(lease)).await.map_err(drop)?;
                lock.transaction(self.database())
                    .run(move |_, lease| with_permit(lease).boxed())
                    .await
            }
            _ => {
                locks
                    .lead(&key)
                    .ttl(TTL)
                    .run(|_| async { inner(running_lease()).await })
                    .await
            }
        };
        if let Err(error @ LockError::AlreadyDone { .. }) = ended {
            let (answer, is_enclosing) = (Some(Answer::Error(error)), true);
            world.history.add(Call {
                is_enclosing,
                answer,
                span: Span {
                    from: began,
                    until: Some(world.history.now()),
                },
                ..self.entry()
            });
        }
    }

    /// Ends when `repeat` has no reason for another call. Only a body that has begun, or a lost lock, may use up its one attempt.
    async fn repeated(self) {
        let (calls, mut answers) = tokio::sync::mpsc::unbounded_channel();
        let (world, replica) = (Arc::clone(&self.world), self.replica.number);
        let repeat = self.replica.locks.clone().repeat(move || {
            let (calls, caller) = (calls.clone(), self.clone());
            async move {
                let answer = caller.clone().call().await;
                let ended = caller.second_job(&answer).await;
                drop(calls.send(answer));
                ended
            }
        });
        let mut repeat = repeat.attempts(1);
        let is_over = async {
            let mut is_paused = false;
            while let Some(answer) = answers.recv().await {
                let has_run = |call: &Call| {
                    (call.round, call.replica, call.has_begun())
                        == (world.round.load(SeqCst), replica, true)
                };
                let is_final = match answer {
                    Answer::Error(LockError::AlreadyDone { .. } | LockError::Lost { .. }) => true,
                    Answer::Error(LockError::NotDue { .. }) => !std::mem::take(&mut is_paused),
                    _ => {
                        is_paused = true;
                        false
                    }
                };
                if is_final || world.history.calls().iter().any(has_run) {
                    break;
                }
            }
        };
        tokio::select! {
            _ = &mut repeat => {}
            () = is_over => {}
        }
    }

    /// A job without a database, behind a `?`.
    async fn second_job(&self, first: &Answer) -> Result<(), ()> {
        match first {
            _ if !self.world.case.has(Choice::Around, "second job") => return Ok(()),
            Answer::Value(_) => {}
            Answer::Error(error) if error.is_for_on_busy() => {}
            _ => return Err(()),
        }
        self.world.history.add_event(SECOND_JOB, false);
        let job = self
            .replica
            .locks
            .lock(format!("{}:second", self.world.key));
        drop(job.ttl(TTL).every(LONG).run(|_| async {}).await);
        Ok(())
    }

    fn ttl(&self) -> Duration {
        let is_short = self.replica.number == 0 && self.world.case.has(Choice::Event, LONG_OUTAGE);
        if is_short { SHORT_TTL } else { TTL }
    }

    /// A lease ends a little before its `ttl`, to allow for clock drift.
    fn is_ttl_over(&self) -> bool {
        self.called.elapsed() >= self.ttl().mul_f32(0.9)
    }

    /// `hold_at_least` may keep a lock on nodes in memory, where the end of a round cannot see it.
    fn wait(&self) -> Duration {
        Duration::from_secs(u64::from(self.world.round.load(SeqCst) == 2))
    }

    fn key(&self) -> String {
        let other = if self.has_other_key { ":other" } else { "" };
        format!("{}{other}", self.world.key)
    }

    /// Notes the span of a body, which ends when this is dropped.
    fn begin_body(&self, number: usize) -> InBody {
        let history = &self.world.history;
        let mut span = history.begin();
        span.until = self.replica.has_ended().then_some(span.from);
        history.note(number, |call| call.body = Some(span));
        InBody(self.clone(), number)
    }

    fn is_job(&self) -> bool {
        self.world.case.runs_once() && !self.world.case.has(Choice::Kind, "remember")
    }

    fn database(&self) -> Watched {
        Watched {
            world: Arc::clone(&self.world),
            replica: Arc::clone(&self.replica),
        }
    }

    fn entry(&self) -> Call {
        Call {
            round: self.world.round.load(SeqCst),
            replica: self.replica.number,
            has_other_key: self.has_other_key,
            store: self.store,
            span: self.world.history.begin(),
            ..Call::default()
        }
    }

    /// Nightly, or yearly if days pass. So all calls with a right clock are for one due time.
    fn cron(&self, lock: LockRequest) -> LockRequest<Once> {
        let due = humantime::format_rfc3339(self.world.due()).to_string();
        let [month, day, hour, minute, second] =
            [5, 8, 11, 14, 17].map(|at| due[at..at + 2].parse::<u8>().unwrap());
        let date = match self.world.case.days() {
            0 => "* *".to_owned(),
            _ => format!("{day} {month}"),
        };
        lock.cron(&format!("{second} {minute} {hour} {date} *"))
    }

    async fn call(mut self) -> Answer {
        self.called = Instant::now();
        let number = self.world.history.add(self.entry());
        let answer = match AssertUnwindSafe(self.clone().locked(number).boxed())
            .catch_unwind()
            .await
        {
            Ok(Ok(Ok(value))) => Answer::Value(value),
            Ok(Ok(Err(()))) => Answer::Failed,
            Ok(Err(error)) => Answer::Error(error),
            Err(panic) if panic.is::<Planned>() => Answer::Failed,
            Err(panic) => resume_unwind(panic),
        };
        if !self.replica.has_ended() {
            let history = &self.world.history;
            history.note(number, |call| {
                (call.answer, call.span.until) = (Some(answer.clone()), Some(history.now()));
                call.is_answered_late = self.is_ttl_over();
            });
        }
        answer
    }

    fn request(&self) -> LockRequest {
        let (case, key) = (self.world.case, self.key());
        let keys = [format!("{key}:account"), key];
        let keys = keys
            .into_iter()
            .rev()
            .take(1 + usize::from(case.has(Choice::Kind, "keys")));
        let mut lock = self.replica.locks.lock_all(keys);
        if !case.has(Choice::Setting, "default ttl") {
            lock = lock.ttl(self.ttl());
        }
        let lock = lock.wait(self.wait());
        let lock = match case.get(Choice::Setting) {
            "hold_at_least" => lock.hold_at_least(Duration::from_millis(20)),
            "max_hold" => lock.max_hold(TTL),
            "extend = false" => lock.extend(false),
            "fenced" => lock.fenced(true),
            "release = background" => lock.release_in_background(),
            "none" | "default ttl" | "on_cancel = finish" => lock,
            setting => panic!("which method sets {setting}?"),
        };
        if case.has(Choice::Kind, "permits") {
            lock.permits(2)
        } else {
            lock
        }
    }

    async fn locked(self, number: usize) -> Ended {
        if self.world.case.has(Choice::Kind, "once_per") {
            return once_per::call(self, number).await;
        }
        let (lock, case, caller) = (self.request(), self.world.case, self.clone());
        macro_rules! run {
            ($lock:expr) => {
                if is_transaction(self.store) {
                    let transaction = of_kind($lock.transaction(self.database()), self.store);
                    transaction
                        .run(move |tx, lease| caller.work(number, Some(tx), lease).boxed())
                        .await
                } else {
                    $lock.run(move |lease| caller.body(number, lease)).await
                }
            };
        }
        let finishes = case.has(Choice::Setting, "on_cancel = finish");
        let job = match case.get(Choice::Kind) {
            "every" => lock.every(LONG),
            "cron" => self.cron(lock),
            "tick" => lock.tick(self.world.due() + self.replica.ahead()),
            _ if case.has(Choice::Kind, "remember") => {
                let lock = lock.remember(LONG).request(&500);
                let ended: Ended<Remembered<usize>> = match self.store {
                    "database" => {
                        lock.database(Arc::new(self.database()))
                            .run(move |lease| caller.body(number, lease))
                            .await
                    }
                    _ => run!(lock),
                };
                return Ok(ended?.map(|it| it.value));
            }
            _ if finishes => return run!(lock.finish_on_cancel()),
            _ => return run!(lock),
        };
        if finishes {
            run!(job.finish_on_cancel())
        } else {
            run!(job)
        }
    }

    /// The body of a call without a transaction.
    async fn body(self, number: usize, lease: Arc<Lease>) -> Result<usize, ()> {
        let (world, kind) = (Arc::clone(&self.world), self.world.case.get(Choice::Inside));
        let _body = self.begin_body(number);
        let value = if kind == "nothing" {
            self.work(number, None, lease).await?
        } else {
            let lock = self
                .replica
                .locks
                .lock(format!("{}:inside", lease.key()))
                .ttl(TTL);
            let transaction = of_kind(lock.transaction(self.database()), kind);
            transaction
                .run(move |tx, _| self.work(number, Some(tx), lease).boxed())
                .await
                .map_err(drop)??
        };
        world
            .history
            .note(number, |call| call.has_returned_ok = true);
        Ok(value)
    }

    /// Only the first call fails. All calls pass the point of no return, if the case has one.
    async fn work(
        self,
        number: usize,
        mut tx: Option<&mut AnyConnection>,
        lease: Arc<Lease>,
    ) -> Result<usize, ()> {
        let (world, replica) = (&self.world, &self.replica);
        let does = |step| replica.number == 0 && world.case.has(Choice::Body, step);
        let moment = |name| {
            world.at(name, replica);
            if replica.has_ended() { Err(()) } else { Ok(()) }
        };
        let is_early = lease.due().is_some_and(|due| due > world.due());
        let _body = is_transaction(self.store).then(|| self.begin_body(number));
        world.history.note(number, |call| call.is_early = is_early);
        moment("first step")?;
        if let Some(tx) = &mut tx {
            if does("cancel") {
                drop(tx.begin().now_or_never());
                world
                    .history
                    .note(number, |call| call.has_cancelled_begin = true);
            }
            let database = self.database();
            database
                .reach()
                .and(database.write(Dialect::Postgres))
                .map_err(drop)?;
            let row =
                sqlx::query("INSERT INTO ledger VALUES ($1)").bind(i64::try_from(number).unwrap());
            row.execute(&mut **tx).await.map_err(drop)?;
            if does("rejected commit") {
                let orphan = sqlx::query("INSERT INTO orphans VALUES (1, 2)");
                orphan.execute(&mut **tx).await.map_err(drop)?;
            }
        }
        if world.case.has(Choice::Body, "point") {
            let point = lease.point_of_no_return().await;
            world
                .history
                .note(number, |call| call.point = Some(point.clone()));
            point.map_err(drop)?;
        }
        moment("middle")?;
        if does("slow") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        tokio::task::yield_now().await;
        if does("take back") {
            world
                .history
                .note(number, |call| call.has_taken_back = true);
            drop(lease.nothing_happened().await);
        }
        moment("last step")?;
        if does("panic") {
            resume_unwind(Box::new(Planned));
        }
        if does("err") { Err(()) } else { Ok(number) }
    }
}

struct InBody(Caller, usize);

impl Drop for InBody {
    fn drop(&mut self) {
        let (caller, history) = (&self.0, &self.0.world.history);
        history.note(self.1, |call| {
            call.has_outlived_ttl = caller.is_ttl_over();
            if let Some(body) = &mut call.body {
                body.until.get_or_insert_with(|| history.now());
            }
        });
    }
}

/// The panic of a body.
struct Planned;

fn of_kind<R>(
    transaction: TransactionRequest<Watched, R>,
    kind: &str,
) -> TransactionRequest<Watched, R> {
    match kind {
        "repeatable_read" => transaction.isolation(Isolation::RepeatableRead),
        "serializable" => transaction.isolation(Isolation::Serializable),
        "redis = optional" => transaction.redis_is_optional(),
        _ => transaction,
    }
}
