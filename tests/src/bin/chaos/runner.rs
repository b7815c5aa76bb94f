//! Starts the servers and clients, injects faults, and analyzes the recorded events.

use crate::analysis::{CONTINUED, FAULTS, Findings, KILLED, analyze, fault_note};
use crate::settings::{
    BACKGROUND_PREFIX, CLIENTS, CLOCK_OFFSETS, KEYS, MAX_FAILING_CLIENTS, MAX_FAILING_SERVERS,
    MAX_TTL, NODE_TIMEOUT, NODES, Plan, Workload,
};
use lock_runtime::LockManager;
use lock_tests::fleet::{MARKER, voting_incarnation};
use lock_tests::processes::Peer;
use lock_tests::recorder::Inside;
use lock_tests::{DEADLINE, Disk, Fleet, NodeFault, Recorder, RedisServer, eventually};
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

/// The number of servers with an append-only file. The others lose all data when they restart.
const APPEND_ONLY_SERVERS: usize = 3;

/// The result of a run.
pub(crate) struct Outcome {
    pub(crate) findings: Findings,
    pub(crate) keys_left: Vec<String>,
}

struct Run {
    fleet: Fleet,
    record: Recorder,
    fault_record: Inside,
    /// One mutex per server, held during a fault so that the server has only one fault at a time.
    servers: [Mutex<()>; NODES],
    clients: [Mutex<Client>; CLIENTS],
    faults: AtomicUsize,
    end: Instant,
    plan: Plan,
}

struct Client {
    name: String,
    number: usize,
    generation: usize,
    process: Peer,
}

/// The server and network faults other than restarts, each with its name and its maximum duration in milliseconds.
const SERVER_FAULTS: [(NodeFault, &str, f64); 5] = [
    (NodeFault::Paused, "server stopped", 3000.0),
    (NodeFault::CutOff, "server blackholed", 3000.0),
    (NodeFault::Reset, "server's connections reset", 30.0),
    (NodeFault::AnswersHeld, "server's answers delayed", 3000.0),
    (NodeFault::AnswersLost, "server's answers lost", 3000.0),
];

/// Runs the workload and its faults for `time`, waits for all clients to exit, and analyzes the recorded events.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(time: Duration, record: Recorder, plan: Plan) -> Outcome {
    let workload = plan.workload;
    let options = (0..NODES).map(|node| match disk_of(node) {
        Disk::Keep => RedisServer::options().append_only("everysec"),
        Disk::Lose => RedisServer::options(),
    });
    let options = options
        .into_iter()
        .map(|options| match lock_tests::version::native_release() {
            Some(command) => options.also_permitted(&format!("+{command}")),
            None => options,
        });
    let mut fleet = Fleet::of(options);
    if workload.has_faults() {
        fleet = fleet.behind_proxies();
    }
    fleet.bootstrap().await;
    let client = |number| Mutex::new(Client::start(number, 1, &fleet, &record, &plan));
    let run = Arc::new(Run {
        clients: std::array::from_fn(client),
        fault_record: record.enter(FAULTS, "conductor"),
        fleet,
        record,
        servers: Default::default(),
        faults: AtomicUsize::new(0),
        end: Instant::now() + time,
        plan,
    });
    let mut tasks = JoinSet::new();
    if workload.has_faults() {
        for _ in 0..MAX_FAILING_SERVERS {
            tasks.spawn(Arc::clone(&run).fail_servers());
        }
        for _ in 0..MAX_FAILING_CLIENTS {
            tasks.spawn(Arc::clone(&run).fail_clients());
        }
    }
    if workload == Workload::Locks {
        tasks.spawn(Arc::clone(&run).pause_locks());
    }
    tasks.spawn(Arc::clone(&run).show_progress());
    while let Some(ended) = tasks.join_next().await {
        ended.expect("no task panics");
    }
    run.finish().await
}

fn disk_of(node: usize) -> Disk {
    if node < APPEND_ONLY_SERVERS {
        Disk::Keep
    } else {
        Disk::Lose
    }
}

impl Client {
    fn start(
        number: usize,
        generation: usize,
        fleet: &Fleet,
        record: &Recorder,
        plan: &Plan,
    ) -> Self {
        let this = || std::env::current_exe().expect("the path of this program");
        let (kind, program, flag) = match &plan.other {
            Some(other) if number >= CLIENTS / 2 => ("other", other.clone(), None),
            _ if plan.is_background(number) => (BACKGROUND_PREFIX, this(), Some("--background")),
            _ => ("client", this(), None),
        };
        let name = format!("{kind}-{number}.{generation}");
        let mut command = Command::new(program);
        command
            .args(["client", &name])
            .arg(record.path())
            .arg(CLOCK_OFFSETS[number].to_string())
            .args(plan.workload.flags())
            .args(flag)
            .env("LOCK_NODES", fleet.lock_nodes());
        Self {
            name,
            number,
            generation,
            process: Peer::start(command),
        }
    }
}

impl Run {
    /// Records and counts a fault. Call this after the fault has begun, so that everything a client did before it was
    /// paused or killed precedes the fault in the record.
    fn record_fault(&self, what: &str, target: &str) {
        self.fault_record.step(&fault_note(what, target));
        self.faults.fetch_add(1, Ordering::SeqCst);
    }

    /// Sleeps for a random number of milliseconds, drawn log-uniformly from `millis`.
    ///
    /// Returns `false` if the run has ended.
    async fn sleep_random(&self, millis: Range<f64>) -> bool {
        let (shortest, longest) = (millis.start.ln(), millis.end.ln());
        let time = (shortest + (longest - shortest) * fastrand::f64()).exp();
        tokio::time::sleep(Duration::from_secs_f64(time / 1000.0)).await;
        Instant::now() < self.end
    }

    async fn show_progress(self: Arc<Self>) {
        const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
        let start = Instant::now();
        while Instant::now() < self.end {
            tokio::time::sleep(PROGRESS_INTERVAL.min(self.end - start)).await;
            let faults = self.faults.load(Ordering::SeqCst);
            println!("after {} s: {faults} faults", start.elapsed().as_secs());
        }
    }

    async fn fail_servers(self: Arc<Self>) {
        while self.sleep_random(5.0..300.0).await {
            let node = fastrand::usize(..NODES);
            let Ok(_guard) = self.servers[node].try_lock() else {
                continue;
            };
            match fastrand::choice(SERVER_FAULTS) {
                Some(fault) if fastrand::u8(..3) > 0 => self.inject_fault(node, fault).await,
                _ => self.restart(node).await,
            }
        }
    }

    async fn inject_fault(&self, node: usize, (fault, name, longest): (NodeFault, &str, f64)) {
        let meanwhile = async {
            self.record_fault(name, &node.to_string());
            self.sleep_random(20.0..longest).await;
        };
        self.fleet
            .with_fault(fault, node..node + 1, meanwhile)
            .await;
    }

    async fn restart(&self, node: usize) {
        let server = &self.fleet.servers()[node];
        let what = match disk_of(node) {
            Disk::Keep => "server killed, back with its file",
            Disk::Lose => "server killed, back empty",
        };
        self.inject_fault(node, (NodeFault::Killed(disk_of(node)), what, 1000.0))
            .await;
        eventually(DEADLINE, "the restarted server votes again", || {
            let info: redis::InfoDict = server.command(&["INFO", "server"]);
            let run_id: Option<String> = info.get("run_id");
            run_id.is_some() && voting_incarnation(server) == run_id
        })
        .await;
    }

    /// Pauses and resumes locks at random moments. Either command can reach only some of the servers.
    async fn pause_locks(self: Arc<Self>) {
        let operator = LockManager::builder()
            .prefix("")
            .nodes(&self.fleet.lock_nodes());
        let operator = operator.max_ttl(MAX_TTL).node_timeout(NODE_TIMEOUT).build();
        let operator = operator.expect("the nodes are valid");
        while self.sleep_random(200.0..4000.0).await {
            let key = KEYS[fastrand::usize(..KEYS.len())];
            let time = MAX_TTL.mul_f64(1.5 * fastrand::f64());
            if operator.pause(key, time).await.is_ok() {
                self.record_fault("lock paused", key);
            }
            self.sleep_random(1.0..1000.0).await;
            if fastrand::bool() && operator.resume(key).await.is_ok() {
                self.record_fault("lock resumed", key);
            }
        }
    }

    async fn fail_clients(self: Arc<Self>) {
        while self.sleep_random(20.0..400.0).await {
            let number = fastrand::usize(..CLIENTS);
            let Ok(mut client) = self.clients[number].try_lock() else {
                continue;
            };
            if fastrand::bool() {
                self.replace_client(&mut client).await;
            } else {
                self.pause_client(&mut client).await;
            }
        }
    }

    async fn replace_client(&self, client: &mut Client) {
        client.process.kill();
        self.record_fault(KILLED, &client.name);
        self.sleep_random(5.0..500.0).await;
        *client = Client::start(
            client.number,
            client.generation + 1,
            &self.fleet,
            &self.record,
            &self.plan,
        );
    }

    /// Pauses a client for longer than any lease.
    async fn pause_client(&self, client: &mut Client) {
        client.process.pause();
        self.record_fault("client stopped", &client.name);
        let longest = MAX_TTL.as_secs_f64() * 1000.0;
        self.sleep_random(longest * 1.02..longest * 2.0).await;
        // Write the note before resuming the client, so that the note precedes the client's next actions.
        self.fault_record.step(&fault_note(CONTINUED, &client.name));
        client.process.resume();
    }

    async fn finish(&self) -> Outcome {
        // Tell all clients to stop before waiting for any of them, because each first finishes its current calls.
        for client in &self.clients {
            client.lock().await.process.close_input();
        }
        for client in &self.clients {
            let Client { process, name, .. } = &mut *client.lock().await;
            let (status, lines) = process.finish().await;
            assert!(status.success(), "{name}: {status}: {lines:?}");
        }
        let last = Instant::now() + 2 * MAX_TTL;
        let mut keys_left = self.keys();
        while !keys_left.is_empty() && Instant::now() < last {
            tokio::time::sleep(Duration::from_millis(20)).await;
            keys_left = self.keys();
        }
        self.fleet.assert_no_key_without_ttl();
        Outcome {
            findings: analyze(self.record.events()),
            keys_left,
        }
    }

    /// Lists the keys on all servers, except for voting records and fencing tokens, which outlive the locks.
    fn keys(&self) -> Vec<String> {
        let keys = |server: &RedisServer| {
            let mut keys = server.keys("*");
            keys.retain(|key| key != MARKER && !key.ends_with(":fence"));
            let name = server.name();
            keys.into_iter().map(move |key| format!("{key} on {name}"))
        };
        self.fleet.servers().iter().flat_map(keys).collect()
    }
}
