//! Real Redis servers with the settings, users and probes of the manifests.

use crate::deploy::kubernetes::pod::{Pod, ProbeResult, Secrets};
use crate::deploy::kubernetes::render::Rendered;
use crate::operators::run_with_input;

use lock_runtime::admin::Severity;
use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::http::ask;
use lock_tests::port::ReservedPort;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, cycle, eventually_async, eventually_blocking, ready};
use std::assert_matches;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;

pub(crate) const PASSWORD: &str = "a-password_of.the~shop";
pub(crate) const SECRETS: Secrets<'static> = &[
    ("shop-password", PASSWORD),
    ("operator-password", OPERATOR_PASSWORD),
];
const OPERATOR_PASSWORD: &str = "a-password_of.the~operator";

pub(crate) struct Node {
    pub(crate) pod: Pod,
    pub(crate) server: Peer,
}

impl Node {
    /// Starts all nodes of a directory, and waits until they are ready.
    pub(crate) fn start_all(rendered: &Rendered) -> Vec<Self> {
        let set = rendered.get("StatefulSet", "lock-redis");
        let count = set["spec"]["replicas"]
            .as_u64()
            .expect("the value is a number");
        let nodes: Vec<Self> = (0..usize::try_from(count).expect("the count fits"))
            .map(|number| Self::start_with(Pod::new(rendered, set, number, SECRETS), &[]))
            .collect();
        nodes.iter().for_each(Self::wait_until_ready);
        nodes
    }

    fn start(directory: &str) -> Self {
        let rendered = Rendered::of(directory);
        let node = Self::start_with(first_pod(&rendered), &[]);
        node.wait_until_ready();
        node
    }

    /// Creates the users, and starts the server with additional arguments.
    fn start_with(pod: Pod, arguments: &[&str]) -> Self {
        pod.initialize().expect("the Secret is valid");
        let arguments = [&["--bind", "127.0.0.1"], arguments].concat();
        let server = pod.start("redis", &arguments);
        Self { pod, server }
    }

    fn wait_until_ready(&self) {
        eventually_blocking(DEADLINE, "the node is ready", || {
            match self.pod.probe("redis", "readinessProbe") {
                ProbeResult::Succeeded(_) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }

    fn connect(&self, user: &str, password: &str) -> redis::RedisResult<redis::Connection> {
        let url = format!("redis://{user}:{password}@{}", self.pod.address());
        redis::Client::open(url)?.get_connection_with_timeout(DEADLINE)
    }

    fn command_as(&self, user: &str, password: &str, words: &[&str]) -> Result<String, String> {
        let result = self.connect(user, password).and_then(|mut connection| {
            let mut command = redis::cmd(words[0]);
            command.arg(&words[1..]).query(&mut connection)
        });
        result.map_err(|error| error.to_string())
    }

    /// Runs a command as the user of the services.
    pub(crate) fn command(&self, words: &[&str]) -> Result<String, String> {
        self.command_as("shop", PASSWORD, words)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.command(&["GET", key]).is_ok()
    }

    fn info(&self, section: &str) -> String {
        self.command(&["INFO", section])
            .expect("the user may run INFO")
    }

    fn probe(&self, kind: &str) -> ProbeResult {
        self.pod.probe("redis", kind)
    }
}

fn first_pod(rendered: &Rendered) -> Pod {
    let set = rendered.get("StatefulSet", "lock-redis");
    Pod::new(rendered, set, 0, SECRETS)
}

/// The value of `LOCK_NODES` of a service, with the local addresses of the nodes.
pub(crate) fn lock_nodes(service: &Pod, container: &str, nodes: &[Node]) -> String {
    let list = service.variable(container, "LOCK_NODES");
    let list = nodes.iter().enumerate().fold(list, |list, (number, node)| {
        let name = format!("lock-redis-{number}.lock-redis:6379");
        list.replace(&name, &node.pod.address())
    });
    assert!(!list.contains("lock-redis"), "{list}");
    list
}

/// A manager with the settings of the service `payments`.
pub(crate) fn manager(rendered: &Rendered, nodes: &[Node]) -> LockManagerBuilder {
    let payments = rendered.get("Deployment", "payments");
    let secrets = [SECRETS, &[("url", "postgres://nowhere")]].concat();
    let payments = Pod::new(rendered, payments, 0, &secrets);
    LockManager::builder()
        .nodes(&lock_nodes(&payments, "payments", nodes))
        .prefix(payments.variable("payments", "LOCK_PREFIX"))
        .holder_label(payments.variable("payments", "LOCK_HOLDER"))
        .node_timeout(Duration::from_secs(2))
}

#[tokio::test]
async fn services_can_lock_on_five_nodes_and_check_finds_no_problem() {
    let rendered = Rendered::of("overlays/production");
    let nodes = Node::start_all(&rendered);
    assert_eq!(nodes.len(), 5);
    let build = || {
        manager(&rendered, &nodes)
            .build()
            .expect("the configuration is valid")
    };
    let locks = build();
    ready(&locks).await;
    let report = locks.check().await;
    let worst = report.findings.iter().map(|finding| finding.severity).max();
    assert!(
        report.is_safe() && worst <= Some(Severity::Note),
        "{report}"
    );

    // The user needs permissions for the fencing token, and for the message that wakes waiting processes.
    let held = locks.lock("order:1").ttl(DEADLINE).fenced(true).acquire();
    let held = held.await.expect("the lock is free");
    assert!(held.fence().is_some());
    let inspection = locks
        .inspect("order:1")
        .await
        .expect("the nodes answer")
        .to_string();
    assert!(inspection.contains("payments-0"), "{inspection}");
    let other = build();
    ready(&other).await;
    let waiting = tokio::spawn(async move { cycle(&other, "order:1", DEADLINE).await });
    held.release().await.expect("the lock is released");
    waiting.await.expect("the waiting manager gets the lock");

    for node in &nodes {
        let memory = node.info("memory");
        for line in ["maxmemory:100663296\r", "maxmemory_policy:noeviction\r"] {
            assert!(memory.contains(line), "{line}: {memory}");
        }
        assert!(node.info("persistence").contains("aof_enabled:1\r"));
    }
}

#[tokio::test]
async fn the_dev_overlay_works_with_one_node() {
    let rendered = Rendered::of("overlays/dev");
    let nodes = Node::start_all(&rendered);
    assert_eq!(nodes.len(), 1);
    let locks = manager(&rendered, &nodes)
        .build()
        .expect("the configuration is valid");
    ready(&locks).await;
    assert!(locks.check().await.is_safe());
    cycle(&locks, "order:1", DEADLINE).await;
}

/// Without random bytes, the password of the probe would be the same everywhere.
#[test]
fn a_node_without_random_bytes_does_not_start() {
    let pod = first_pod(&Rendered::of("nodes"));
    let programs = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let executable = || Permissions::from_mode(0o755);
    fs::set_permissions(programs.path(), executable()).expect("the folder is writable");
    let head = programs.path().join("head");
    fs::write(&head, "#!/bin/sh\nexit 1\n").expect("the folder is writable");
    fs::set_permissions(&head, executable()).expect("the folder is writable");
    let path = std::env::var("PATH").expect("PATH is set");
    let mut users = pod.run("users");
    users.env("PATH", format!("{}:{path}", programs.path().display()));
    let output = users.output().expect("the init container can be started");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("/dev/urandom"),
        "{error}"
    );
    assert!(!pod.file("/run/lock-redis/users.acl").exists());
}

#[test]
fn only_services_operators_and_probes_can_log_in() {
    let node = Node::start("nodes");
    assert_eq!(node.command(&["SET", "shop:k", "v"]), Ok("OK".to_owned()));
    let probe_password = fs::read_to_string(node.pod.file("/run/lock-redis/probe-password"));
    let probe_password = probe_password.expect("the init container creates the password");
    let pong = node.command_as("probe", &probe_password, &["PING"]);
    assert_eq!(pong, Ok("PONG".to_owned()));

    let assert_forbidden = |user, password, words: &[&str]| {
        let result = node.command_as(user, password, words);
        let error = result.expect_err("the user has no permission");
        assert!(error.contains("NoPerm"), "{user} {words:?}: {error}");
    };
    assert_forbidden("shop", PASSWORD, &["SET", "another:k", "v"]);
    assert_forbidden("shop", PASSWORD, &["KEYS", "*"]);
    assert_forbidden("shop", PASSWORD, &["SCAN", "0"]);
    assert_forbidden("operator", OPERATOR_PASSWORD, &["GET", "another:k"]);
    assert_forbidden("operator", OPERATOR_PASSWORD, &["FLUSHALL"]);
    assert_forbidden("shop", PASSWORD, &["CONFIG", "GET", "maxmemory"]);
    assert_forbidden("probe", &probe_password, &["GET", "shop:k"]);
    assert_forbidden("probe", &probe_password, &["ACL", "LIST"]);
    for (user, password) in [
        ("shop", "another-password"),
        ("probe", PASSWORD),
        ("operator", PASSWORD),
        ("default", PASSWORD),
    ] {
        let result = node.command_as(user, password, &["PING"]);
        assert!(result.is_err(), "{user} can log in");
    }
    let anonymous = redis::Client::open(format!("redis://{}", node.pod.address()));
    let anonymous = anonymous.and_then(|it| it.get_connection_with_timeout(DEADLINE));
    let result = anonymous.and_then(|mut it| redis::cmd("PING").query::<String>(&mut it));
    assert!(result.is_err_and(|error| error.to_string().contains("NOAUTH")));

    // Other users of the machine can see the command line.
    let command_line = fs::read_to_string(format!("/proc/{}/cmdline", node.server.pid()));
    let users = fs::read_to_string(node.pod.file("/run/lock-redis/users.acl"));
    let command_line = command_line.expect("the server is running");
    let users = users.expect("the init container creates the users");
    for secret in [PASSWORD, OPERATOR_PASSWORD, &probe_password] {
        assert!(!command_line.contains(secret) && !users.contains(secret));
    }
}

#[tokio::test]
async fn a_killed_node_still_has_its_locks_after_a_restart() {
    let mut node = Node::start("nodes");
    let lock = ["SET", "shop:k", "owner", "NX", "PX", "60000"];
    assert_eq!(node.command(&lock), Ok("OK".to_owned()));
    node.server.kill();
    assert_matches!(node.probe("livenessProbe"), ProbeResult::Failed(_));
    let node = Node::start_with(node.pod, &[]);
    node.wait_until_ready();
    assert_eq!(node.command(&["GET", "shop:k"]), Ok("owner".to_owned()));
}

/// The server is made to load slowly, as if it had much more data.
#[tokio::test]
async fn a_loading_node_is_alive_but_not_ready() {
    const LOCKS: usize = 2000;
    // 2000 locks take 10 seconds. After each kilobyte, the server answers its clients.
    let slow_loading = [
        "--key-load-delay",
        "5000",
        "--loading-process-events-interval-bytes",
        "1024",
    ];
    // A server answers more often while it loads a rewritten file. So the file has to be rewritten first.
    let early_rewrite = [
        "--auto-aof-rewrite-min-size",
        "1kb",
        "--auto-aof-rewrite-percentage",
        "1",
    ];
    let mut node = Node::start_with(first_pod(&Rendered::of("nodes")), &early_rewrite);
    node.wait_until_ready();
    let mut connection = node.connect("shop", PASSWORD).expect("the node is ready");
    let mut fill = redis::pipe();
    for number in 0..LOCKS {
        fill.cmd("SET")
            .arg(format!("shop:{number}"))
            .arg("owner")
            .ignore();
    }
    fill.exec(&mut connection).expect("the locks are stored");
    eventually_blocking(DEADLINE, "the file is rewritten", || {
        let info = node.info("persistence");
        let size = |field: &str| {
            let line = info.lines().find_map(|line| line.strip_prefix(field));
            line.and_then(|size| size.parse::<usize>().ok())
        };
        match (size("aof_base_size:"), size("aof_current_size:")) {
            (Some(base), Some(size)) if base > LOCKS && size - base < LOCKS => Ok(()),
            _ => Err(info),
        }
    });
    node.server.terminate();
    let (status, _) = node.server.finish().await;
    assert!(status.success(), "{status}");

    let mut node = Node::start_with(node.pod, &slow_loading);
    eventually_blocking(DEADLINE, "the startup probe succeeds", || {
        match node.probe("startupProbe") {
            ProbeResult::Succeeded(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    for (kind, fails) in [
        ("startupProbe", false),
        ("livenessProbe", false),
        ("readinessProbe", true),
    ] {
        match node.probe(kind) {
            ProbeResult::Succeeded(text) if !fails && text.starts_with("LOADING") => {}
            ProbeResult::Failed(text) if fails && text.starts_with("LOADING") => {}
            other => panic!("{kind}: {other:?}"),
        }
    }
    node.server.kill();
    let node = Node::start_with(node.pod, &[]);
    node.wait_until_ready();
    assert_eq!(node.command(&["GET", "shop:0"]), Ok("owner".to_owned()));
}

#[test]
fn a_hanging_node_is_neither_ready_nor_alive() {
    let mut node = Node::start("nodes");
    node.server.pause();
    std::thread::scope(|scope| {
        for kind in ["livenessProbe", "readinessProbe"] {
            let pod = &node.pod;
            scope.spawn(move || {
                assert_eq!(pod.probe("redis", kind), ProbeResult::TimedOut, "{kind}");
            });
        }
    });
    node.server.resume();
    node.wait_until_ready();
    assert_eq!(
        node.probe("livenessProbe"),
        ProbeResult::Succeeded("PONG".to_owned())
    );
}

/// A restart would not correct the password. It would only stop all nodes at the same time.
#[test]
fn a_wrong_password_of_the_probe_does_not_restart_the_node() {
    let node = Node::start("nodes");
    fs::write(node.pod.file("/run/lock-redis/probe-password"), "another")
        .expect("the file is writable");
    let probed = node.probe("readinessProbe");
    let is_refused = matches!(&probed, ProbeResult::Failed(text) if text.starts_with("NOAUTH"));
    assert!(is_refused, "{probed:?}");
    let probed = node.probe("livenessProbe");
    assert_matches!(probed, ProbeResult::Succeeded(_));
}

/// A client that leaks connections does so on all nodes, so all nodes would restart at the same time.
#[test]
fn a_node_without_free_connections_is_not_ready_but_is_not_restarted() {
    const MAX_CLIENTS: usize = 3;
    let arguments = ["--maxclients", &MAX_CLIENTS.to_string()];
    let node = Node::start_with(first_pod(&Rendered::of("nodes")), &arguments);
    node.wait_until_ready();
    let connect = |_| std::net::TcpStream::connect(node.pod.address()).expect("the server listens");
    let connections: Vec<_> = (0..MAX_CLIENTS).map(connect).collect();
    eventually_blocking(DEADLINE, "the node is not ready", || {
        matches!(node.probe("readinessProbe"), ProbeResult::Failed(_))
    });
    for _ in 0..10 {
        let probed = node.probe("livenessProbe");
        assert_matches!(probed, ProbeResult::Succeeded(_));
    }
    drop(connections);
    node.wait_until_ready();
}

/// Otherwise, the request could use up the memory of the container, and the server would be killed.
#[test]
fn a_client_that_sends_a_huge_request_is_disconnected() {
    let node = Node::start("nodes");
    let mut client = std::net::TcpStream::connect(node.pod.address()).expect("the server listens");
    let request =
        format!("AUTH shop {PASSWORD}\r\n*3\r\n$3\r\nSET\r\n$6\r\nshop:k\r\n$400000000\r\n");
    client
        .write_all(request.as_bytes())
        .expect("the client is connected");
    let megabyte = vec![b'v'; 1 << 20];
    let accepted = (0..200).find(|_| client.write_all(&megabyte).is_err());
    assert!(
        accepted.is_some_and(|sent| sent < 100),
        "{accepted:?} MB were accepted"
    );
    assert_eq!(node.command(&["PING"]), Ok("PONG".to_owned()));
}

/// The alerts need these metrics. A refused command of the exporter would hide those of the services in the ACL log.
#[tokio::test]
async fn the_exporter_reports_the_memory_of_a_node() {
    let node = Node::start("nodes");
    let address = ReservedPort::new().address().to_string();
    let _exporter = node
        .pod
        .start("exporter", &["-web.listen-address", &address]);
    eventually_async(DEADLINE, "the exporter listens", || async {
        TcpStream::connect(&address).await.is_ok()
    })
    .await;
    let metrics = ask(&address, "GET /metrics", "").await.body;
    for line in ["redis_up 1\n", "redis_memory_max_bytes 1.00663296e+08\n"] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }
    assert!(metrics.contains("\nredis_memory_used_bytes "), "{metrics}");
    let cli = |command: &str| {
        let line = format!("sh /etc/lock-redis/probe.sh cli {command}");
        let words = line.split(' ').collect();
        run_with_input(&mut node.pod.command("redis", &words), "")
    };
    // Newer exporters than the one of the tests send this too.
    cli("latency histogram");
    assert_eq!(cli("acl log").trim(), "");
}

#[tokio::test]
async fn both_passwords_work_during_a_password_change() {
    const NEXT: &str = "the-password_of.tomorrow";
    let rendered = Rendered::of("nodes");
    let mut pod = first_pod(&rendered);
    pod.change_secrets(&[("shop-password", PASSWORD), ("shop-password-other", NEXT)]);
    let mut node = Node::start_with(pod, &[]);
    node.wait_until_ready();
    for password in [PASSWORD, NEXT] {
        assert_eq!(
            node.command_as("shop", password, &["PING"]),
            Ok("PONG".to_owned())
        );
    }
    node.server.kill();
    node.pod.change_secrets(&[("shop-password", NEXT)]);
    let node = Node::start_with(node.pod, &[]);
    node.wait_until_ready();
    assert_eq!(
        node.command_as("shop", NEXT, &["PING"]),
        Ok("PONG".to_owned())
    );
    assert!(node.command(&["PING"]).is_err());
    // This Secret has no password for the operator.
    assert!(node.command_as("operator", NEXT, &["PING"]).is_err());
}

#[test]
fn a_password_with_invalid_characters_stops_the_start() {
    let rendered = Rendered::of("nodes");
    let mut pod = first_pod(&rendered);
    for password in [
        "too-short",
        "a-password@with/more",
        "a-password-and-a-line\n",
        "",
    ] {
        for secrets in [
            &[("shop-password", password)][..],
            &[("shop-password", PASSWORD), ("operator-password", password)],
            &[
                ("shop-password", PASSWORD),
                ("shop-password-other", password),
            ],
        ] {
            pod.change_secrets(secrets);
            let error = pod.initialize().expect_err("the password is invalid");
            assert!(error.contains("a password needs 16 characters"), "{error}");
            assert!(password.is_empty() || !error.contains(password), "{error}");
        }
    }
    pod.change_secrets(&[]);
    let error = pod.initialize().expect_err("there is no password");
    assert!(error.contains("shop-password"), "{error}");
}
