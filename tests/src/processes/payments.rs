//! Runs the `payments` example, a service that sells items from stock. A test can kill it and restart it at the same
//! address.

use crate::http::try_ask;
use crate::port::ReservedPort;
use crate::processes::{Peer, example};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The service's `node_timeout`. It has to allow for healthy nodes that are slow because the machine is busy.
const NODE_TIMEOUT_MS: u32 = 250;

/// One instance of the service. It keeps its port across restarts, and is killed on drop.
#[derive(Debug)]
pub struct Payments {
    port: ReservedPort,
    database: String,
    lock_nodes: Option<String>,
    stock: u32,
    is_lock_only: bool,
    log: PathBuf,
    process: Option<Peer>,
}

impl Payments {
    /// A service that uses a PostgreSQL database and appends its log to a file. Without `lock_nodes`, its locks work
    /// only within its own process.
    pub fn new(database: String, lock_nodes: Option<String>, stock: u32, log: &Path) -> Self {
        Self {
            port: ReservedPort::new(),
            database,
            lock_nodes,
            stock,
            is_lock_only: false,
            log: log.to_owned(),
            process: None,
        }
    }

    /// Sells without a transaction, so that only the lock protects the stock.
    #[must_use]
    pub fn lock_only(mut self) -> Self {
        self.is_lock_only = true;
        self
    }

    /// The URL of the service.
    pub fn url(&self) -> String {
        format!("http://{}", self.port.address())
    }

    /// Starts the service, and waits until it listens.
    pub async fn start(&mut self) {
        let log = File::options().create(true).append(true).open(&self.log);
        let mut command = self.command();
        command.stderr(log.unwrap_or_else(|error| panic!("{}: {error}", self.log.display())));
        let mut process = Peer::start(command);
        let listening = format!("listening on {}", self.port.address());
        process.expect(&listening).await;
        self.process = Some(process);
    }

    /// Kills the service with `SIGKILL`.
    pub fn kill(&mut self) {
        self.running().kill();
        self.process = None;
    }

    /// Asks the service to end with `SIGTERM`, and waits until it has ended.
    pub async fn stop(&mut self) {
        let process = self.running();
        process.terminate();
        let (status, lines) = process.finish_within(3 * crate::DEADLINE).await;
        assert_eq!((status.code(), lines), (Some(0), Vec::new()));
        self.process = None;
    }

    /// Whether the service reports that it is ready: a majority of its lock nodes can vote.
    ///
    /// # Errors
    /// If the service does not respond, or if its response is not HTTP.
    pub async fn is_ready(&self) -> std::io::Result<bool> {
        let address = self.port.address().to_string();
        let response = try_ask(&address, "GET /ready", "").await?;
        Ok(response.status == 200)
    }

    fn command(&self) -> Command {
        let mut command = example("payments");
        command
            .args(["--listen", &self.port.address().to_string()])
            .args(["--stock", &self.stock.to_string()])
            .args(self.is_lock_only.then_some("--lock-only"))
            .env("DATABASE_URL", &self.database)
            .env_remove("LOCK_NODES");
        if let Some(nodes) = &self.lock_nodes {
            command
                .env("LOCK_NODES", nodes)
                .env("LOCK_ACCEPT", "no-prefix")
                .env("LOCK_NODE_TIMEOUT_MS", NODE_TIMEOUT_MS.to_string());
        }
        command
    }

    fn running(&mut self) -> &mut Peer {
        self.process
            .as_mut()
            .unwrap_or_else(|| panic!("the service on {:?} is not running", self.port))
    }
}
