//! A real `redis-server` on its own loopback port.

mod tls;
mod user;

use crate::child::ChildProcess;
use crate::port::ReservedPort;
use crate::wait::{DEADLINE, eventually, eventually_blocking};
use crate::wall_clock::WallClock;
use rustix::process::Signal;
use std::ffi::OsString;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tempfile::TempDir;
use tls::Tls;

/// The message that the server logs if another program has taken its port.
const PORT_TAKEN: &str = "Address already in use";
const START_ATTEMPTS: usize = 5;

/// The offset from a server's client port to its cluster bus port, which is not configurable before Redis 7.0.
const CLUSTER_PORT_OFFSET: u16 = 10_000;

/// A running `redis-server`. It is killed on drop, or when the test process exits.
///
/// The program is `$LOCK_REDIS_BIN`, or `redis-server` on the `PATH`. If that was built without TLS, set
/// `$LOCK_REDIS_TLS_BIN` for the tests that need TLS. The server does not save data, unless its options say so.
///
/// By default, the library logs in as the restricted user of `deploy/redis/users.acl`. The test harness uses the
/// default user. Dropping a running server fails the test if it has denied an operation to the restricted user.
pub struct RedisServer {
    options: Options,
    port: ReservedPort,
    /// The additional port of a server with TLS: the harness's plaintext port if clients must use TLS, and otherwise
    /// the TLS port.
    second_port: Option<ReservedPort>,
    /// The port on which the servers of a cluster talk to each other.
    _cluster_port: Option<ReservedPort>,
    directory: TempDir,
    /// The server's executable, which [`RedisServer::upgrade`] replaces.
    binary: Mutex<OsString>,
    process: Mutex<Process>,
    pub(crate) connection: Mutex<Option<redis::Connection>>,
}

/// The settings of a server. See [`RedisServer::options`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    password: Option<String>,
    is_unrestricted: bool,
    more_rules: Vec<String>,
    arguments: Vec<String>,
    tls: Option<Tls>,
    sentinel: Option<String>,
    in_cluster: bool,
    clock: Option<WallClock>,
    binary: Option<OsString>,
}

/// Which data a restarted server still has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// The data of the last [`RedisServer::save`], or of the append-only file.
    Keep,
    /// No data.
    Lose,
}

#[derive(Debug)]
enum Process {
    Down,
    Running(ChildProcess),
    Paused(ChildProcess),
}

impl Options {
    /// Requires a password. [`RedisServer::url`] then uses it to log in as the default user, which has all permissions.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.argument("--requirepass", password)
    }

    /// Sets the password that the harness logs in with, for a server whose configuration file already requires it.
    #[must_use]
    pub(crate) fn harness_password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    /// Removes a command from the server.
    #[must_use]
    pub fn without(mut self, command: &str) -> Self {
        let rename = ["--rename-command", command, ""];
        self.arguments.extend(rename.map(str::to_owned));
        self
    }

    /// Makes the server a replica. If the primary has a password, pass it to this server as `--masterauth`.
    #[must_use]
    pub fn replica_of(mut self, primary: &RedisServer) -> Self {
        let (host, port) = (
            primary.address().ip().to_string(),
            primary.port().to_string(),
        );
        self.arguments
            .extend(["--replicaof".to_owned(), host, port]);
        self
    }

    /// Runs the server as a Sentinel with this initial configuration, which the Sentinel later rewrites. See
    /// [`sentinel`](crate::sentinel).
    #[must_use]
    pub(crate) fn sentinel(mut self, configuration: String) -> Self {
        self.sentinel = Some(configuration);
        self
    }

    /// Makes the server a member of a Redis Cluster. See [`Cluster`](crate::Cluster).
    #[must_use]
    pub fn in_cluster(mut self) -> Self {
        self.in_cluster = true;
        self.argument("--cluster-enabled", "yes")
    }

    /// Uses an append-only file. `fsync` is `always`, or `everysec` as in most deployments.
    #[must_use]
    pub fn append_only(self, fsync: &str) -> Self {
        self.argument("--appendonly", "yes")
            .argument("--appendfsync", fsync)
    }

    /// Gives the server a wall clock that the test can set.
    #[must_use]
    pub fn clock(mut self, clock: &WallClock) -> Self {
        self.clock = Some(clock.clone());
        self
    }

    /// Runs a different executable, such as an older version. See [`version::installed`](crate::version).
    #[must_use]
    pub fn binary(mut self, binary: &Path) -> Self {
        self.binary = Some(binary.into());
        self
    }

    /// Adds an arbitrary setting, such as `("--maxmemory", "2mb")`. If a setting is repeated, the last value wins.
    #[must_use]
    pub fn argument(mut self, name: &str, value: &str) -> Self {
        self.arguments.extend([name.to_owned(), value.to_owned()]);
        self
    }

    /// Starts the server and waits until it responds.
    pub fn start(self) -> RedisServer {
        RedisServer::start_all([self]).remove(0)
    }

    fn program(&self) -> OsString {
        match &self.binary {
            Some(binary) => binary.clone(),
            None if self.tls.is_some() => binary_with_tls(),
            None => binary(),
        }
    }

    /// Creates a temporary directory for the server's files.
    ///
    /// A server does not respond while it syncs its append-only file or its configuration. A busy disk can delay that
    /// for seconds, so the directory is in memory if possible. `TMPDIR` overrides this.
    fn directory() -> TempDir {
        const IN_MEMORY: &str = "/dev/shm";
        const PREFIX: &str = "lock-tests-";
        let in_memory = std::env::var_os("TMPDIR").is_none() && Path::new(IN_MEMORY).is_dir();
        let directory = if in_memory {
            TempDir::with_prefix_in(PREFIX, IN_MEMORY)
        } else {
            TempDir::with_prefix(PREFIX)
        };
        directory.expect("a temporary directory")
    }
}

impl RedisServer {
    /// Starts a server that does not save data, and waits until it responds.
    pub fn start() -> Self {
        Self::options().start()
    }

    /// The settings for a new server: `RedisServer::options().password("s3cret").start()`.
    pub fn options() -> Options {
        Options::default()
    }

    /// Starts several servers at the same time, and waits until all of them respond.
    pub fn start_all(options: impl IntoIterator<Item = Options>) -> Vec<Self> {
        let launched: Vec<Self> = options.into_iter().map(Self::launch).collect();
        launched.into_iter().map(Self::wait_until_started).collect()
    }

    /// The port of the server. It stays the same after a restart.
    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// The server's address, `127.0.0.1:PORT`, which is also the node's name in error messages.
    pub fn name(&self) -> String {
        self.port.address().to_string()
    }

    /// The URL for the library, by default `redis://USER:PASSWORD@127.0.0.1:PORT`.
    ///
    /// If clients must use TLS, it starts with `rediss://` and contains the paths of the certificate files.
    pub fn url(&self) -> String {
        self.url_through(&self.name())
    }

    /// The process id, or `None` if the server is down.
    pub fn pid(&self) -> Option<u32> {
        match &*self.process() {
            Process::Down => None,
            Process::Running(child) | Process::Paused(child) => Some(child.id()),
        }
    }

    /// Whether the server is running and not paused.
    pub fn is_running(&self) -> bool {
        matches!(*self.process(), Process::Running(_))
    }

    /// Kills the server with `SIGKILL`, even if it is paused. Data that was not saved is lost.
    pub fn kill(&self) {
        if let Process::Running(mut child) | Process::Paused(mut child) =
            self.replace(Process::Down)
        {
            child.kill();
        }
    }

    /// Ends the server with `SIGTERM`, as a normal shutdown does.
    pub fn stop(&self) {
        match self.replace(Process::Down) {
            Process::Running(mut child) => {
                child.signal(Signal::TERM);
                eventually_blocking(DEADLINE, "a server that got SIGTERM ends", || {
                    child.exited()
                });
            }
            other => panic!("{} cannot be stopped, because it is {other:?}", self.name()),
        }
    }

    /// Pauses the process with `SIGSTOP`. Connections stay open, but the server does not respond until
    /// [`Self::resume`].
    pub fn pause(&self) {
        match self.replace(Process::Down) {
            Process::Running(mut child) => {
                child.pause();
                self.replace(Process::Paused(child));
            }
            other => panic!("{} cannot be paused, because it is {other:?}", self.name()),
        }
    }

    /// Resumes a paused server.
    pub fn resume(&self) {
        match self.replace(Process::Down) {
            Process::Paused(mut child) => {
                child.signal(Signal::CONT);
                self.replace(Process::Running(child));
            }
            other => panic!("{} cannot be resumed, because it is {other:?}", self.name()),
        }
    }

    /// Starts the server again on the same port, and waits until it responds. If it is still running, it is killed
    /// first.
    pub async fn restart(&self, disk: Disk) {
        self.kill();
        if disk == Disk::Lose {
            std::fs::remove_dir_all(self.data_directory())
                .expect("the temporary directory is writable");
        }
        self.spawn();
        eventually(DEADLINE, "a restarted server answers", || {
            self.check_responding()
        })
        .await;
    }

    /// Stops the server with `SIGTERM`, and starts `binary` with the same port and files.
    pub async fn upgrade(&self, binary: &Path) {
        self.stop();
        *self.binary.lock().unwrap_or_else(PoisonError::into_inner) = binary.into();
        self.restart(Disk::Keep).await;
    }

    /// The address of the server.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    fn launch(options: Options) -> Self {
        let (port, cluster_port) = if options.in_cluster {
            let (port, cluster_port) = ReservedPort::pair(CLUSTER_PORT_OFFSET);
            (port, Some(cluster_port))
        } else {
            (ReservedPort::new(), None)
        };
        let server = Self {
            port,
            _cluster_port: cluster_port,
            second_port: options.tls.is_some().then(ReservedPort::new),
            directory: Options::directory(),
            binary: Mutex::new(options.program()),
            options,
            process: Mutex::new(Process::Down),
            connection: Mutex::new(None),
        };
        server.write_certificates();
        server.spawn();
        server
    }

    fn wait_until_started(mut self) -> Self {
        for _ in 0..START_ATTEMPTS {
            let outcome = eventually_blocking(DEADLINE, "a new server answers", || {
                if self.has_exited() {
                    Ok(Err(self.log()))
                } else {
                    self.check_responding().map(Ok)
                }
            });
            match outcome {
                Ok(()) => return self,
                Err(log) if log.contains(PORT_TAKEN) => self = Self::launch(self.options.clone()),
                Err(log) => panic!("redis-server ended before it answered; its log:\n{log}"),
            }
        }
        panic!("no loopback port could be bound in {START_ATTEMPTS} attempts");
    }

    fn spawn(&self) {
        std::fs::create_dir_all(self.data_directory())
            .expect("the temporary directory is writable");
        let binary = self.binary.lock().unwrap_or_else(PoisonError::into_inner);
        let binary = Path::new(&*binary);
        let mut command = Command::new(binary);
        // The scripts set this to give the compiler huge pages, which would also inflate each server's memory.
        command.env_remove("MALLOC_CONF");
        if let Some(configuration) = &self.options.sentinel {
            let file = self.data_directory().join("sentinel.conf");
            // The Sentinel saves its state in this file, so a restart must not overwrite it.
            if !file.exists() {
                std::fs::write(&file, configuration).expect("the temporary directory is writable");
            }
            command.arg(file).arg("--sentinel");
        }
        if let Some(clock) = &self.options.clock {
            clock.apply_to(&mut command);
        }
        command
            .args(["--bind", "127.0.0.1"])
            .args(self.port_arguments())
            .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
            .arg("--dir")
            .arg(self.data_directory())
            .arg("--logfile")
            .arg(self.log_file())
            .args(self.options.user_arguments())
            .args(&self.options.arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let child = ChildProcess::spawn(&mut command).unwrap_or_else(|error| {
            panic!(
                "this test needs a real Redis server, and {} cannot be started: {error}. \
                 Run `scripts/test`, which installs it, or `apt-get install redis-server`. \
                 Or set LOCK_REDIS_BIN to the path of a redis-server.",
                binary.display()
            )
        });
        self.reset_connection();
        self.replace(Process::Running(child));
    }

    /// Checks that this server's own process responds on the port, which another program could have taken.
    fn check_responding(&self) -> Result<(), String> {
        let pid = self.pid().ok_or("it is down")?;
        let answering = self.query_process_id().map_err(|error| error.to_string())?;
        if answering == pid {
            Ok(())
        } else {
            Err(format!("process {answering} answers, not {pid}"))
        }
    }

    fn has_exited(&self) -> bool {
        match &mut *self.process() {
            Process::Down => true,
            Process::Running(child) | Process::Paused(child) => child.exited().is_some(),
        }
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn replace(&self, process: Process) -> Process {
        std::mem::replace(&mut *self.process(), process)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn data_directory(&self) -> PathBuf {
        self.file("data")
    }

    fn log_file(&self) -> PathBuf {
        self.file("redis.log")
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.log_file()).unwrap_or_else(|error| format!("no log: {error}"))
    }
}

impl fmt::Debug for RedisServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisServer")
            .field("name", &self.name())
            .field("process", &*self.process())
            .finish_non_exhaustive()
    }
}

/// Returns the executable for servers with TLS, which not every build of `redis-server` supports.
fn binary_with_tls() -> OsString {
    std::env::var_os("LOCK_REDIS_TLS_BIN").unwrap_or_else(binary)
}

/// The timeout for commands to a server that may be unresponsive.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn binary() -> OsString {
    std::env::var_os("LOCK_REDIS_BIN").unwrap_or_else(|| "redis-server".into())
}
