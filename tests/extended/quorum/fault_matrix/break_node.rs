//! Breaks a node, and repairs it.

use crate::quorum::fault_matrix::credentials::{PASSWORD, USER};
use crate::quorum::fault_matrix::fake_server::FakeServer;
use crate::quorum::fault_matrix::fault::{FaultKind, Phase};
use lock_tests::version::is_before_7;
use lock_tests::{DEADLINE, Disk, Mode, Proxy, RedisServer, eventually};
use socket2::{Domain, Socket, Type};
use std::any::Any;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The value of a lock that another client holds.
pub(crate) const OTHER_CLIENT: &str = "another client";

/// Longer than any test takes.
pub(crate) const ONE_MINUTE_IN_MS: &str = "60000";

/// The number of keys for [`FaultKind::LoadData`]. The server loads about 200 keys in a second.
const FILLER_KEYS: usize = 2000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    pub(crate) server: &'a RedisServer,
    pub(crate) proxy: &'a Proxy,
}

pub(crate) struct BrokenNode<'a> {
    node: Node<'a>,
    kind: FaultKind,
    /// A connection or a server that the fault needs until it ends.
    resource: Option<Box<dyn Any + Send>>,
}

/// Listens on an address with a full queue of connections, so that the kernel drops the packets of every new client.
fn listen_with_full_queue(address: SocketAddr) -> std::io::Result<Vec<Socket>> {
    let socket = || Socket::new(Domain::IPV4, Type::STREAM, None);
    let listener = socket()?;
    listener.set_reuse_address(true)?;
    listener.bind(&address.into())?;
    listener.listen(0)?;
    let mut sockets = Vec::new();
    for _ in 0..4 {
        let connection = socket()?;
        connection.set_nonblocking(true)?;
        // The kernel completes this connection later, if the queue has room. Until then, `connect` returns an error.
        connection.connect(&address.into()).err();
        sockets.push(connection);
    }
    sockets.push(listener);
    Ok(sockets)
}

impl<'a> Node<'a> {
    /// Returns when the fault exists. If it closes connections, the manager has already connected again.
    ///
    /// The manager keeps running, so commands that only make up a fault together run in one transaction.
    pub(crate) async fn break_with(
        self,
        kind: FaultKind,
        phase: Phase,
        key: &str,
    ) -> BrokenNode<'a> {
        let Self { server, proxy } = self;
        let mut resource: Option<Box<dyn Any + Send>> = None;
        let connections_before = proxy.connections();
        match kind {
            FaultKind::Network(mode) => proxy.set(mode(phase)),
            FaultKind::ResetConnections => proxy.reset(),
            FaultKind::ForgetConnections => proxy.drop_state(),
            FaultKind::DropPackets => {
                proxy.set(Mode::Refuse);
                let address = SocketAddr::from(([127, 0, 0, 1], proxy.port()));
                let listening = eventually(DEADLINE, "the port is free", || {
                    listen_with_full_queue(address)
                });
                resource = Some(Box::new(listening.await));
            }
            FaultKind::KillClients => self.kill_clients_after(&[]),
            FaultKind::Kill => server.kill(),
            FaultKind::Restart => server.restart(Disk::Lose).await,
            FaultKind::Stop => server.pause(),
            FaultKind::PauseWrites => {
                server.command::<()>(&["CLIENT", "PAUSE", ONE_MINUTE_IN_MS, "WRITE"]);
            }
            FaultKind::LoadData => self.load_data().await,
            FaultKind::EndlessScript => {
                resource = Some(Box::new(self.run_endless_script().await));
            }
            FaultKind::FailingSave => self.fail_to_save().await,
            FaultKind::FullMemory => server.set_config("maxmemory", "1"),
            FaultKind::Replica => server.command(&["REPLICAOF", "127.0.0.1", "1"]),
            FaultKind::PasswordRequired => {
                self.kill_clients_after(&[&["ACL", "SETUSER", "default", "resetpass"]]);
            }
            FaultKind::PasswordChanged => {
                self.kill_clients_after(&[&["ACL", "SETUSER", USER, "resetpass", ">another"]]);
            }
            FaultKind::Permissions(rules) => self.change_user(rules),
            FaultKind::TooManyClients => {
                self.kill_clients_after(&[&["CONFIG", "SET", "maxclients", "1"]]);
            }
            FaultKind::ForeignType => server.atomically(&[
                &["DEL", key],
                &["RPUSH", key, "data of an application"],
                &["PEXPIRE", key, ONE_MINUTE_IN_MS],
            ]),
            FaultKind::Overwritten => {
                server.command::<()>(&["SET", key, OTHER_CLIENT, "PX", ONE_MINUTE_IN_MS]);
            }
            FaultKind::Deleted => server.command(&["DEL", key]),
            FaultKind::ScriptFlush => server.command(&["SCRIPT", "FLUSH"]),
            FaultKind::FlushAll => server.flush(),
            FaultKind::Evict => self.evict_all_keys().await,
            FaultKind::TlsPort => {
                proxy.forward_to(server.tls_address().expect("the server has no TLS port"));
            }
            FaultKind::FakeServer(response) => {
                let fake = FakeServer::start(response);
                proxy.forward_to(fake.address());
                resource = Some(Box::new(fake));
            }
            FaultKind::UnknownName | FaultKind::TlsUrl => {}
        }
        if kind.forces_reconnect() && phase != Phase::Connecting {
            eventually(DEADLINE, "the manager connects again", || {
                proxy.connections() > connections_before
            })
            .await;
        }
        BrokenNode {
            node: self,
            kind,
            resource,
        }
    }

    /// Applies ACL rules to the manager's user.
    fn change_user(self, rules: &[&str]) {
        let user = ["ACL", "SETUSER", USER];
        self.server.command::<()>(&[&user, rules].concat());
    }

    /// Runs the commands and closes the connections of all other clients, in one transaction.
    fn kill_clients_after(self, commands: &[&[&str]]) {
        // A connection with a subscription has the type `pubsub`.
        let kills: &[&[&str]] = &[
            &["CLIENT", "KILL", "TYPE", "normal"],
            &["CLIENT", "KILL", "TYPE", "pubsub"],
        ];
        self.server.atomically(&[commands, kills].concat());
    }

    /// Makes the server load its data slowly, and returns while it loads.
    async fn load_data(self) {
        let server = self.server;
        let count = FILLER_KEYS.to_string();
        server.command::<()>(&["DEBUG", "POPULATE", &count, "filler", "100"]);
        if !is_before_7() {
            server.set_config("loading-process-events-interval-bytes", "1024");
        }
        server.set_config("key-load-delay", "5000");
        let mut pinging = self.connect();
        let timeout = Duration::from_millis(100);
        pinging
            .set_read_timeout(Some(timeout))
            .expect("setting the read timeout failed");
        let _reloading = self.send(redis::cmd("DEBUG").arg("RELOAD"));
        if is_before_7() {
            // While it loads, Redis 6.2 answers only after every 2 MiB.
            let ping = redis::cmd("PING");
            eventually(DEADLINE, "the server does not answer", || {
                ping.query::<String>(&mut pinging).is_err()
            })
            .await;
        } else {
            self.wait_for_error("LOADING").await;
        }
    }

    async fn run_endless_script(self) -> redis::Connection {
        self.server.set_config("lua-time-limit", "10");
        let connection = self.send(redis::cmd("EVAL").arg("while true do end").arg(0));
        self.wait_for_error("BUSY").await;
        connection
    }

    async fn fail_to_save(self) {
        // The server writes a temporary file and renames it. A directory with the final name makes the rename fail.
        if self.dump_path().is_file() {
            std::fs::remove_file(self.dump_path()).expect("deleting the dump failed");
        }
        std::fs::create_dir_all(self.dump_path().join("not empty"))
            .expect("creating the directory failed");
        self.server.set_config("save", "3600 1000000");
        self.save_with_status("err").await;
    }

    async fn save_with_status(self, status: &str) {
        let expected = format!("rdb_last_bgsave_status:{status}");
        self.server.command::<redis::Value>(&["BGSAVE"]);
        eventually(DEADLINE, &expected, || {
            let info: String = self.server.command(&["INFO", "persistence"]);
            info.lines().any(|line| line.trim() == expected)
        })
        .await;
    }

    fn dump_path(self) -> PathBuf {
        PathBuf::from(self.server.config("dir")).join(self.server.config("dbfilename"))
    }

    async fn evict_all_keys(self) {
        let server = self.server;
        server.atomically(&[
            // This key proves that an eviction happened, because a release or an expiry could remove all the others.
            &["SET", "never expires", ""],
            &["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"],
            &["CONFIG", "SET", "maxmemory", "1"],
        ]);
        eventually(DEADLINE, "all keys are evicted", || {
            server.keys("*").is_empty()
        })
        .await;
        server.set_config("maxmemory", "0");
    }

    fn connect(self) -> redis::Connection {
        let client = redis::Client::open(self.server.admin_url()).expect("invalid URL");
        client.get_connection().expect("connecting failed")
    }

    /// Sends a command on a new connection, and does not wait for the answer.
    fn send(self, command: &redis::Cmd) -> redis::Connection {
        let mut connection = self.connect();
        connection
            .send_packed_command(&command.get_packed_command())
            .expect("sending the command failed");
        connection
    }

    async fn wait_for_error(self, code: &str) {
        eventually(DEADLINE, code, || {
            match self.server.try_command::<String>(&["PING"]) {
                Err(error) if error.code() == Some(code) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    async fn wait_for_answer(self) {
        eventually(DEADLINE, "the server answers again", || {
            self.server.try_command::<String>(&["PING"])
        })
        .await;
    }
}

impl BrokenNode<'_> {
    /// Ends the fault.
    pub(crate) async fn repair(self, key: &str) {
        let node @ Node { server, proxy } = self.node;
        match self.kind {
            FaultKind::DropPackets => {
                // The proxy needs the port.
                drop(self.resource);
                proxy.set(Mode::Pass);
            }
            FaultKind::Network(_) => proxy.set(Mode::Pass),
            FaultKind::Kill => server.restart(Disk::Lose).await,
            FaultKind::Stop => server.resume(),
            FaultKind::PauseWrites => server.command::<()>(&["CLIENT", "UNPAUSE"]),
            FaultKind::LoadData => {
                if !is_before_7() {
                    server.set_config("key-load-delay", "0");
                }
                node.wait_for_answer().await;
                let fillers = server.keys("filler:*");
                assert_eq!(fillers.len(), FILLER_KEYS);
                let unlink = std::iter::once("UNLINK").chain(fillers.iter().map(String::as_str));
                let _: u64 = server.command(&unlink.collect::<Vec<_>>());
            }
            FaultKind::EndlessScript => {
                server.command::<()>(&["SCRIPT", "KILL"]);
                node.wait_for_answer().await;
            }
            FaultKind::FailingSave => {
                std::fs::remove_dir_all(node.dump_path()).expect("deleting the directory failed");
                node.save_with_status("ok").await;
                server.set_config("save", "");
            }
            FaultKind::FullMemory => server.set_config("maxmemory", "0"),
            FaultKind::Replica => server.command(&["REPLICAOF", "NO", "ONE"]),
            FaultKind::PasswordRequired => {
                server.command::<()>(&["ACL", "SETUSER", "default", "nopass"]);
            }
            FaultKind::PasswordChanged => {
                node.change_user(&["resetpass", &format!(">{PASSWORD}")]);
            }
            FaultKind::Permissions(_) => {
                let rules = lock_tests::acl::permissions();
                let rules: Vec<_> = rules.iter().map(String::as_str).collect();
                node.change_user(&rules);
            }
            FaultKind::TooManyClients => server.set_config("maxclients", "1000"),
            FaultKind::ForeignType => {
                let length: u64 = server.command(&["LLEN", key]);
                assert_eq!(length, 1, "the application's list has changed");
                let _: u64 = server.command(&["DEL", key]);
            }
            FaultKind::Overwritten => {
                assert_eq!(server.get(key).as_deref(), Some(OTHER_CLIENT));
            }
            FaultKind::TlsPort | FaultKind::FakeServer(_) => proxy.forward_to(server.address()),
            FaultKind::ResetConnections
            | FaultKind::ForgetConnections
            | FaultKind::KillClients
            | FaultKind::Restart
            | FaultKind::Deleted
            | FaultKind::ScriptFlush
            | FaultKind::FlushAll
            | FaultKind::Evict
            | FaultKind::UnknownName
            | FaultKind::TlsUrl => {}
        }
    }
}
