//! A real PostgreSQL server, and a real `PgBouncer` in front of it.

mod standby;
mod tls;

use crate::child::ChildProcess;
use crate::wait::{DEADLINE, eventually_blocking};
use rustix::process::{Signal, geteuid};
use std::fs::{File, read_dir, read_to_string};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::os::unix::fs::chown;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The superuser of the server. It has no password.
const USER: &str = "tests";

/// The user and group id of `nobody`. PostgreSQL refuses to run as root, so it gets this id if the tests run as root.
const NOBODY_ID: u32 = 65534;

/// The port number in the name of the Unix socket. The server does not listen on this TCP port.
const PORT: &str = "5432";
const POOLER_PORT: &str = "6432";

/// The path at which `scripts/setup` unpacks `PgBouncer`.
const PGBOUNCER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../target/pgbouncer/usr/sbin/pgbouncer"
);

const TEMPLATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/postgres");

/// The timeout for setting up, starting or stopping a server. `initdb` needs one or two seconds of CPU time, and takes
/// much longer on a busy machine.
const SET_UP_DEADLINE: Duration = DEADLINE.saturating_mul(4);

/// A PostgreSQL server with an empty database. It is stopped on drop, or when the test process exits.
///
/// The programs are in `$LOCK_POSTGRES_BIN`, in the directory of the Debian package, or on the `PATH`. The server
/// listens on a socket in its own directory, so several servers can run at once.
#[derive(Debug)]
pub struct Postgres {
    programs: PathBuf,
    directory: TempDir,
    server: ChildProcess,
}

impl Postgres {
    /// Creates a database, starts its server, and waits until the server responds.
    pub fn start() -> Self {
        Self::start_with(make_database)
    }

    /// Starts a server whose data directory is created by `make`, which receives the directory of the PostgreSQL
    /// binaries and the directory in which to create `data`.
    fn start_with(make: impl FnOnce(&Path, &Path)) -> Self {
        let programs = programs();
        let directory = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
        if geteuid().is_root() {
            chown(directory.path(), Some(NOBODY_ID), Some(NOBODY_ID))
                .expect("root can change the owner");
        }
        make(&programs, directory.path());
        let server = spawn_server(&programs, directory.path());
        let mut postgres = Self {
            programs,
            directory,
            server,
        };
        postgres.wait_until_ready();
        postgres
    }

    /// Simulates a crash: stops the server without a checkpoint, restarts it, and waits until it has recovered.
    pub fn crash(&mut self) {
        self.stop();
        self.start_again();
        assert!(self.log().contains("automatic recovery"));
    }

    /// Ends all processes of the server without a checkpoint.
    pub fn stop(&mut self) {
        self.server.signal(Signal::QUIT);
        eventually_blocking(SET_UP_DEADLINE, "PostgreSQL ends", || self.server.exited());
    }

    /// Starts a server that was stopped, and waits until it responds.
    pub fn start_again(&mut self) {
        self.server = spawn_server(&self.programs, self.directory.path());
        self.wait_until_ready();
    }

    /// Creates a superuser who must give this password, and restarts the server.
    pub fn add_user_with_password(&mut self, user: &str, password: &str) {
        self.query(&format!(
            "SET password_encryption = 'scram-sha-256'; CREATE USER {user} SUPERUSER PASSWORD '{password}'"
        ));
        let file = self.directory.path().join("data/pg_hba.conf");
        let rules = read_to_string(&file).expect("initdb has written it");
        std::fs::write(file, format!("local all {user} scram-sha-256\n{rules}"))
            .expect("the temporary directory is writable");
        self.stop();
        self.start_again();
    }

    /// Everything that the server has logged.
    pub fn log(&self) -> String {
        log(self.directory.path())
    }

    fn wait_until_ready(&mut self) {
        eventually_blocking(SET_UP_DEADLINE, "a new PostgreSQL server answers", || {
            let ended = self.server.exited();
            let log = || log(self.directory.path());
            assert!(ended.is_none(), "PostgreSQL ended: {ended:?}\n{}", log());
            if !self.reports_ready() {
                return Err("its lock file does not say that it is ready".to_owned());
            }
            self.try_query("SELECT 1")
        });
    }

    /// Whether the server's lock file says that it accepts connections. Reading it is much cheaper than polling with
    /// `psql`, which starts two processes each time.
    fn reports_ready(&self) -> bool {
        let lock_file = read_to_string(self.directory.path().join("data/postmaster.pid"));
        lock_file.is_ok_and(|text| text.lines().any(|line| line.trim() == "ready"))
    }

    /// Starts a `PgBouncer` in transaction mode, with a pool of `connections` server connections.
    pub fn pooler(&self, connections: u32) -> Pooler {
        self.pooler_with(
            connections,
            "ignore_startup_parameters = extra_float_digits",
        )
    }

    /// Starts a `PgBouncer` with an additional configuration line. sqlx needs the line that [`pooler`](Self::pooler)
    /// adds.
    pub fn pooler_with(&self, connections: u32, setting: &str) -> Pooler {
        let directory = self.directory.path().display();
        let settings = format!(
            "[databases]\npostgres = host={directory} port={PORT} user={USER}\n\
             [pgbouncer]\nlisten_port = {POOLER_PORT}\nunix_socket_dir = {directory}\nauth_type = any\nadmin_users = {USER}\n\
             pool_mode = transaction\ndefault_pool_size = {connections}\nserver_login_retry = 1\n\
             server_round_robin = 1\n{setting}\n"
        );
        let file = self.directory.path().join("pgbouncer.ini");
        std::fs::write(&file, settings).expect("the temporary directory is writable");
        // Copy the binary, because the user that runs it may be unable to read the repository.
        let program = self.directory.path().join("pgbouncer");
        std::fs::copy(PGBOUNCER, &program).unwrap_or_else(|error| {
            panic!("{PGBOUNCER}: {error}. Run `scripts/test --tools pgbouncer`.")
        });
        let process = spawn(command(&program, self.directory.path()).arg(file));
        let socket = format!("{directory}/.s.PGSQL.{POOLER_PORT}");
        eventually_blocking(DEADLINE, "PgBouncer listens", || {
            UnixStream::connect(&socket).is_ok()
        });
        let mut admin = self.client();
        admin.args(["--dbname", "pgbouncer", "--port", POOLER_PORT]);
        Pooler {
            admin,
            url: format!("postgres://{USER}@localhost:{POOLER_PORT}/postgres?host={directory}"),
            _process: process,
        }
    }

    /// The server's connection URL, suitable for `DATABASE_URL`.
    pub fn url(&self) -> String {
        let socket = self.directory.path().display();
        format!("postgres://{USER}@localhost:{PORT}/postgres?host={socket}")
    }

    /// The path of the socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join(format!(".s.PGSQL.{PORT}"))
    }

    /// Runs a statement, and returns one line per row with `|` between the columns.
    #[track_caller]
    pub fn query(&self, statement: &str) -> String {
        self.try_query(statement)
            .unwrap_or_else(|error| panic!("{statement}: {error}"))
    }

    /// A command that runs `psql`, which reads statements from its input. Use it for several statements on one
    /// connection.
    pub fn client(&self) -> Command {
        let mut client = Command::new(self.programs.join("psql"));
        client
            .args(["--no-psqlrc", "--no-align", "--tuples-only"])
            .args(["--username", USER, "--dbname", "postgres", "--port", PORT])
            .arg("--host")
            .arg(self.directory.path());
        client
    }

    fn try_query(&self, statement: &str) -> Result<String, String> {
        let mut client = self.client();
        let output = client
            .args(["--command", statement])
            .stdin(Stdio::null())
            .output()
            .unwrap_or_else(|error| panic_cannot_start(Path::new(client.get_program()), &error));
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout)
                .trim_end()
                .to_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Unlike `SIGKILL`, `SIGQUIT` also stops the server's child processes and frees its shared memory. If the
        // server does not exit in time, dropping the `ChildProcess` kills it.
        if self.server.exited().is_none() {
            self.server.signal(Signal::QUIT);
        }
        let asked = Instant::now();
        while self.server.exited().is_none() && asked.elapsed() < DEADLINE {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

/// A running `PgBouncer`, which is stopped on drop.
#[derive(Debug)]
pub struct Pooler {
    /// The pooler's connection URL, suitable for `DATABASE_URL`.
    pub url: String,
    admin: Command,
    _process: ChildProcess,
}

impl Pooler {
    /// Runs a command of the admin console, such as `PAUSE`.
    #[track_caller]
    pub fn admin(&self, command: &str) {
        let mut psql = Command::new(self.admin.get_program());
        psql.args(self.admin.get_args())
            .args(["--command", command]);
        let output = psql.output().expect("psql starts");
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

fn spawn_server(programs: &Path, directory: &Path) -> ChildProcess {
    let mut command = command(&programs.join("postgres"), directory);
    command
        .args(["-D", "data", "-p", PORT, "-c", "listen_addresses="])
        .arg("-k")
        .arg(directory);
    spawn(&mut command)
}

/// Creates the data directory. Copies a template that an earlier test has cached if possible, because `initdb` is much
/// slower.
fn make_database(programs: &Path, directory: &Path) {
    let version = Command::new(programs.join("initdb"))
        .arg("--version")
        .output();
    let version =
        version.unwrap_or_else(|error| panic_cannot_start(&programs.join("initdb"), &error));
    let name = BuildHasherDefault::<DefaultHasher>::default()
        .hash_one((version.stdout, geteuid().as_raw()));
    let templates = Path::new(TEMPLATES);
    let data = directory.join("data");
    let template = templates.join(format!("{name:x}"));
    if template.exists() {
        copy(&template, &data);
    } else {
        initdb(programs, directory);
        drop_template0(programs, directory);
        std::fs::create_dir_all(templates).expect("the target directory is writable");
        let draft = TempDir::new_in(templates).expect("the target directory is writable");
        copy(&data, &draft.path().join("data"));
        // The rename fails harmlessly if another test has already created the template.
        std::fs::rename(draft.path().join("data"), template).ok();
    }
    // Disable `fsync` in `postgresql.auto.conf`, so that a test can override it with `ALTER SYSTEM`.
    std::fs::write(data.join("postgresql.auto.conf"), "fsync = off\n")
        .expect("the temporary directory is writable");
}

/// Copies a directory recursively, preserving ownership and permissions.
fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-Rp").args([from, to]).status();
    assert!(
        copied.is_ok_and(|status| status.success()),
        "cannot copy {}",
        from.display()
    );
}

fn initdb(programs: &Path, directory: &Path) {
    let mut command = command(&programs.join("initdb"), directory);
    command
        .args(["-D", "data", "--username", USER, "--auth", "trust"])
        .args(["--encoding", "UTF8", "--no-locale", "--no-sync"]);
    run_to_end(&mut command, directory);
}

/// No test uses `template0`, and it has a third of the files that each test copies.
fn drop_template0(programs: &Path, directory: &Path) {
    let script = directory.join("drop.sql");
    let statements = "ALTER DATABASE template0 IS_TEMPLATE false\nDROP DATABASE template0\n";
    std::fs::write(&script, statements).expect("the temporary directory is writable");

    let mut command = command(&programs.join("postgres"), directory);
    command
        .args(["--single", "-F", "-D", "data", "-c", "exit_on_error=on"])
        .arg("postgres")
        .stdin(File::open(script).expect("it was just written"));
    run_to_end(&mut command, directory);
}

fn run_to_end(command: &mut Command, directory: &Path) {
    let mut process = spawn(command);
    let status = eventually_blocking(SET_UP_DEADLINE, "the program ends", || process.exited());
    assert!(
        status.success(),
        "{command:?}: {status}\n{}",
        log(directory)
    );
}

/// Builds a command that runs in `directory` as a non-root user, and appends its output to the log there.
fn command(program: &Path, directory: &Path) -> Command {
    let log = File::options()
        .create(true)
        .append(true)
        .open(log_file(directory));
    let log = log.expect("the temporary directory is writable");
    let mut command = Command::new(program);
    command
        .current_dir(directory)
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("the log can be opened twice"))
        .stderr(log);
    if geteuid().is_root() {
        command.uid(NOBODY_ID).gid(NOBODY_ID);
    }
    command
}

fn spawn(command: &mut Command) -> ChildProcess {
    ChildProcess::spawn(command)
        .unwrap_or_else(|error| panic_cannot_start(Path::new(command.get_program()), &error))
}

fn panic_cannot_start(program: &Path, error: &std::io::Error) -> ! {
    panic!(
        "this test needs a real PostgreSQL server, and {} cannot be started: {error}. \
         Run `scripts/test`, which installs it, or `apt-get install postgresql`. \
         Or set LOCK_POSTGRES_BIN to the directory of initdb, postgres and psql.",
        program.display()
    )
}

/// Returns the directory of the PostgreSQL binaries, or an empty path if they must be looked up on the `PATH`.
fn programs() -> PathBuf {
    if let Some(directory) = std::env::var_os("LOCK_POSTGRES_BIN") {
        return directory.into();
    }
    // Debian installs each version in its own directory, and none of them is on the `PATH`.
    let versions = read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten();
    let version = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u32>().ok();
    let newest = versions
        .map(|entry| entry.path())
        .filter(|path| path.join("bin/initdb").exists())
        .max_by_key(version);
    newest.map_or_else(PathBuf::new, |path| path.join("bin"))
}

fn log_file(directory: &Path) -> PathBuf {
    directory.join("postgres.log")
}

fn log(directory: &Path) -> String {
    read_to_string(log_file(directory)).unwrap_or_else(|error| format!("no log: {error}"))
}
