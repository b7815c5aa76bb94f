//! The replicas of one case, and the events that happen to them.

use super::calls::Caller;
use super::choices::{Case, Choice, LONG_OUTAGE};
use super::history::{History, MOMENT};
use super::site::Site;
use lock_runtime::{Lease, LockManager, memory};
use lock_tests::{DEADLINE, Mode, patient_builder, ready};
use sqlx::AnyPool;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::timeout;

pub(super) const DAY: Duration = Duration::from_hours(24);

/// How long an event waits for its effect, and how long a fault lasts if a call waits for its end. Each order of events must keep the
/// rules, so on a busy machine this only changes which order is tried. It is longer than a call waits for a locked row.
pub(super) const A_WHILE: Duration = Duration::from_millis(400);

/// The `ttl` of the first call, if an outage has to outlast it.
pub(super) const SHORT_TTL: Duration = Duration::from_millis(300);

pub(super) struct Replica {
    pub(super) number: usize,
    pub(super) locks: LockManager,
    ahead: Arc<AtomicU32>,
    has_ended: AtomicBool,
}

impl Replica {
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    /// By how much its clock is ahead.
    pub(super) fn ahead(&self) -> Duration {
        DAY * self.ahead.load(SeqCst)
    }
}

pub(super) struct World {
    pub(super) case: Case,
    pub(super) key: String,
    pub(super) site: Arc<Site>,
    pub(super) db: AnyPool,
    pub(super) replicas: [Arc<Replica>; 3],
    pub(super) history: History,
    pub(super) round: AtomicUsize,
    /// The due time of the work, at the start.
    due: SystemTime,
    pub(super) enclosing: Mutex<Weak<Lease>>,
    /// The events whose effect lasts.
    states: watch::Sender<BTreeSet<&'static str>>,
    has_happened: AtomicBool,
    is_in_long_outage: AtomicBool,
    /// Keeps the links to Redis and their history in step.
    links: Mutex<()>,
    statements: AtomicUsize,
    /// What events have started.
    pub(super) tasks: Mutex<JoinSet<()>>,
}

impl World {
    pub(super) async fn new(case: Case, site: Arc<Site>) -> Arc<Self> {
        static CASES: AtomicUsize = AtomicUsize::new(0);
        let is_sqlite = case.has(Choice::Database, "sqlite");
        let db = if is_sqlite {
            &site.sqlite
        } else {
            &site.postgres
        }
        .clone();
        for table in ["DELETE FROM ledger", "DELETE FROM lock_claims_v1"] {
            sqlx::query(table).execute(&db).await.unwrap();
        }
        site.redis.flush();
        let replicas = [0, 1, 2].map(|number| {
            let is_ahead = number == 0 && case.has(Choice::Clock, "ahead");
            let ahead = Arc::new(AtomicU32::new(3 * u32::from(is_ahead)));
            let builder = match case.get(Choice::Nodes) {
                "shared" => patient_builder().node(site.links[number].url()),
                _ => patient_builder().node(memory()),
            };
            let days = Arc::clone(&ahead);
            let builder = builder.wall_clock(move || SystemTime::now() + DAY * days.load(SeqCst));
            let (locks, has_ended) = (builder.build().unwrap(), AtomicBool::new(false));
            Arc::new(Replica {
                number,
                locks,
                ahead,
                has_ended,
            })
        });
        for replica in &replicas {
            ready(&replica.locks).await;
        }
        let seconds = UNIX_EPOCH.elapsed().unwrap().as_secs();
        Arc::new(Self {
            case,
            key: format!("case{}", CASES.fetch_add(1, SeqCst)),
            site,
            db,
            replicas,
            history: History::default(),
            round: AtomicUsize::new(0),
            due: UNIX_EPOCH + Duration::from_secs(seconds - 60),
            enclosing: Mutex::default(),
            states: watch::Sender::default(),
            has_happened: AtomicBool::new(false),
            is_in_long_outage: AtomicBool::new(false),
            links: Mutex::default(),
            statements: AtomicUsize::new(0),
            tasks: Mutex::default(),
        })
    }

    pub(super) fn due(&self) -> SystemTime {
        self.due - DAY * self.case.days() * u32::from(self.round.load(SeqCst) > 0)
    }

    pub(super) fn is(&self, state: &str) -> bool {
        self.states.borrow().contains(state)
    }

    pub(super) async fn until(&self, holds: impl Fn(&BTreeSet<&str>) -> bool) {
        self.states
            .subscribe()
            .wait_for(|it| holds(it))
            .await
            .map(drop)
            .unwrap();
    }

    pub(super) fn at_statement(self: &Arc<Self>, replica: &Replica) {
        if replica.number == 0 {
            let number = self.statements.fetch_add(1, SeqCst) + 1;
            self.at(&format!("statement {number}"), replica);
        }
    }

    /// The first call has reached this moment. The thread blocks, so the call continues in the same poll, as a frozen process would.
    pub(super) fn at(self: &Arc<Self>, moment: &str, replica: &Replica) {
        let is_chosen = replica.number == 0 && self.case.get(Choice::Moment) == moment;
        if !is_chosen || self.round.load(SeqCst) > 0 || self.has_happened.swap(true, SeqCst) {
            return;
        }
        self.history.add_event(MOMENT, false);
        let (world, (done, is_done)) = (Arc::clone(self), std::sync::mpsc::channel());
        self.spawn(async move {
            world.happen(world.case.get(Choice::Event), 0).await;
            let mut neighbour = std::pin::pin!(Caller::neighbour(&world));
            let has_ended = timeout(A_WHILE, &mut neighbour).await.is_ok();
            done.send(()).unwrap();
            if !has_ended {
                neighbour.await;
            }
        });
        block_in_place(|| is_done.recv().unwrap());
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.lock().unwrap().spawn(task);
    }

    /// `replica`: the one whose call the event meets.
    pub(super) async fn happen(self: &Arc<Self>, event: &'static str, replica: usize) {
        let replica = Arc::clone(&self.replicas[replica]);
        let enclosing = self.enclosing.lock().unwrap().upgrade();
        if event == "nothing" || event == "the enclosing lock is lost" && enclosing.is_none() {
            return;
        }
        if event != "redis is away" {
            self.history.add_event(event, false);
        }
        match event {
            LONG_OUTAGE => return self.long_outage().await,
            "redis is empty" => return self.site.redis.flush(),
            "redis is away" => self.cut_off_redis(),
            "the process ends" => {
                replica.has_ended.store(true, SeqCst);
                self.history.end_calls(|it| it == replica.number);
                self.site.links[replica.number].set(Mode::Refuse);
            }
            "the table is locked" => return self.lock_table().await,
            "the enclosing lock is lost" => {
                if let Some(lease) = enclosing {
                    drop(replica.locks.force_release(lease.key()).await);
                    drop(lease.extend().await);
                }
            }
            "a shutdown begins" => {
                let mut shutdown = Box::pin(async move {
                    replica.locks.shutdown(DEADLINE).await;
                });
                if futures_util::poll!(&mut shutdown).is_pending() {
                    self.spawn(shutdown);
                }
            }
            "an operator asks" if replica.locks.request_run(&self.key).await.is_err() => return,
            _ => {}
        }
        self.states.send_modify(|states| {
            states.insert(event);
        });
    }

    fn cut_off_redis(&self) {
        let _links = self.links.lock().unwrap();
        self.history.add_event("redis is away", true);
        self.site.links.iter().for_each(|it| it.set(Mode::Refuse));
    }

    /// Redis comes back after the lock of the first call has expired.
    async fn long_outage(&self) {
        self.is_in_long_outage.store(true, SeqCst);
        self.cut_off_redis();
        tokio::time::sleep(SHORT_TTL + A_WHILE / 4).await;
        self.is_in_long_outage.store(false, SeqCst);
        self.heal();
        ready(&self.replicas[2].locks).await;
    }

    /// As `REINDEX` does. If a transaction has written to the table, this waits behind it, and later ones wait too.
    async fn lock_table(self: &Arc<Self>) {
        const STATE: &str = "the table is locked";
        self.states.send_modify(|states| {
            states.insert(STATE);
        });
        let (world, (locked, is_locked)) =
            (Arc::clone(self), tokio::sync::oneshot::channel::<()>());
        let sql = match self.case.get(Choice::Database) {
            "sqlite" => "BEGIN IMMEDIATE",
            _ => "BEGIN; SET LOCAL lock_timeout = '500ms'; LOCK TABLE lock_claims_v1 IN SHARE MODE",
        };
        self.spawn(async move {
            let mut connection = world.db.acquire().await.unwrap();
            drop(sqlx::Executor::execute(&mut *connection, sql).await);
            drop(locked);
            world.until(|states| !states.contains(STATE)).await;
            drop(sqlx::Executor::execute(&mut *connection, "ROLLBACK").await);
        });
        drop(timeout(A_WHILE / 8, is_locked).await);
    }

    /// The servers and the clock are healthy from now on.
    pub(super) fn heal(&self) {
        let _links = self.links.lock().unwrap();
        if self.is_in_long_outage.load(SeqCst) {
            return;
        }
        self.history.end_faults();
        let lasts = [
            "an operator asks",
            "the caller is dropped",
            "the process ends",
        ];
        self.states
            .send_modify(|states| states.retain(|it| lasts.contains(it)));
        for replica in self.replicas.iter().filter(|it| !it.has_ended()) {
            self.site.links[replica.number].set(Mode::Pass);
            replica.ahead.store(0, SeqCst);
        }
    }

    pub(super) fn begin_round(&self, round: usize) {
        self.round.store(round, SeqCst);
        self.states.send_modify(BTreeSet::clear);
    }
}
