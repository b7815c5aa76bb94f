//! Runs the commands of `compose.yaml` as local processes.

use super::pod::program;
use super::rules::values::{list, text};
use crate::operators::{builder_with, parse_yaml, read, repository};
use lock_tests::port::ReservedPort;
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, cycle, eventually_blocking, ready};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

struct Container {
    server: Peer,
    port: ReservedPort,
    _volume: TempDir,
}

impl Container {
    /// Returns when the health check succeeds.
    fn start(service: &Value) -> Self {
        let port = ReservedPort::new();
        let number = port.number().to_string();
        let volume = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
        let words = list(&service["command"]);
        let mut command = Command::new(program(text(&words[0]), text(&service["image"])));
        command
            .args(words[1..].iter().map(text))
            .current_dir(&volume);
        command.args(["--bind", "127.0.0.1", "--port", &number]);
        let server = Peer::start(command);

        let words = list(&service["healthcheck"]["test"]);
        assert_eq!(words[0], "CMD");
        let mut check = Command::new(text(&words[1]));
        check
            .args(["-p", &number])
            .args(words[2..].iter().map(text));
        eventually_blocking(DEADLINE, "the node is healthy", || {
            check.output().is_ok_and(|output| output.status.success())
        });
        Self {
            server,
            port,
            _volume: volume,
        }
    }
}

#[tokio::test]
async fn three_nodes_pass_the_check_and_one_may_stop() {
    let file = read(&repository("compose.yaml"));
    let compose = &parse_yaml(&file)[0];
    let services = compose["services"].as_object().expect("there are services");
    let url = |service: &Value| {
        let address = text(&service["ports"][0]).strip_suffix(":6379");
        let address = address.filter(|address| address.starts_with("127.0.0.1:"));
        format!("redis://{}", address.expect("the port is on loopback"))
    };
    let urls: Vec<_> = services.values().map(url).collect();
    let export = format!("export LOCK_NODES={} LOCK_PREFIX=shop:\n", urls.join(","));
    assert!(
        file.contains(&export)
            && read(&repository("examples/cron-service/README.md")).contains(&export)
    );
    let volumes = services
        .values()
        .filter_map(|it| text(&it["volumes"][0]).strip_suffix(":/data"));
    assert_eq!(volumes.collect::<BTreeSet<_>>().len(), 3);

    let mut nodes: Vec<_> = services.values().map(Container::start).collect();
    let locks = builder_with(
        nodes
            .iter()
            .map(|node| format!("redis://{}", node.port.address())),
    );
    let locks = locks.node_timeout(Duration::from_secs(5)).build();
    let locks = locks.expect("the configuration is valid");
    ready(&locks).await;
    let report = locks.check().await;
    assert!(report.is_safe(), "{report}");
    nodes[0].server.kill();
    cycle(&locks, "order:1", DEADLINE).await;
}
