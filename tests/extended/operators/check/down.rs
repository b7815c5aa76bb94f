//! `check` reports why a node cannot be used, and a fix for that cause.

use super::*;
use lock_runtime::Tls;
use lock_tests::certificates::{ClientFiles, Validity};
use lock_tests::version::is_before_7;
use lock_tests::{Authority, Cluster, SentinelDeployment};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Short, because some of these tests wait until a node times out.
const NODE_TIMEOUT: Duration = Duration::from_millis(200);

fn manager(nodes: impl IntoIterator<Item = impl Into<NodeSpec>>) -> LockManager {
    let builder = LockManager::builder().prefix("").node_timeout(NODE_TIMEOUT);
    let nodes = nodes.into_iter().map(|node| node.into().replicas(0));
    let builder = nodes.fold(builder, LockManagerBuilder::node);
    builder.build().expect("the configuration is valid")
}

/// Waits until the report has this cause, state and fix for the only node. Returns the text of the finding.
async fn wait_for_cause_and_state(
    node: impl Into<NodeSpec>,
    expected: DownCause,
    state: ServerState,
    change: &str,
) -> String {
    let locks = manager([node]);
    eventually_async(DEADLINE, change, || async {
        let report = check(&locks).await;
        let down = report
            .findings
            .iter()
            .find(|finding| finding.kind == FindingKind::Down(expected));
        let is_there = report.servers.iter().all(|server| server.state == state);
        match down.filter(|down| is_there && down.fix.contains(change)) {
            Some(down) => Ok(down.to_string()),
            None => Err(report),
        }
    })
    .await
}

async fn wait_for_cause(node: impl Into<NodeSpec>, expected: DownCause, change: &str) -> String {
    wait_for_cause_and_state(node, expected, ServerState::Down, change).await
}

#[tokio::test]
async fn silent_stopped_and_unknown_servers_are_reported() {
    let server = RedisServer::start();
    let name = server.name();
    server.pause();
    wait_for_cause(server.url(), DownCause::Silent, "firewalls").await;
    server.resume();
    server.kill();
    let listening = "start it";
    let said = wait_for_cause(server.url(), DownCause::NotListening, listening).await;
    assert!(
        said.contains(&format!("{name}: it cannot be used: no connection: ")),
        "{said}"
    );
    assert!(said.contains("impact: no lock can be acquired"), "{said}");
    let unknown = "redis://no-such-host.invalid:6379";
    wait_for_cause(unknown, DownCause::UnknownHost, "DNS").await;
    let socket = "redis+unix:///no-such-directory/socket";
    wait_for_cause(socket, DownCause::NotListening, listening).await;
}

#[tokio::test]
async fn rejected_logins_and_missing_permissions_are_reported() {
    let server = RedisServer::options().password("hunter2").start();
    let at = server.name();
    for login in ["", ":hunter3@", "unknown:hunter2@"] {
        let said = wait_for_cause(
            format!("redis://{login}{at}"),
            DownCause::Login,
            "user and password",
        )
        .await;
        assert!(!said.contains("hunter"), "{said}");
    }
    let open = RedisServer::start();
    let unexpected = format!("redis://:hunter2@{}", open.name());
    wait_for_cause(unexpected, DownCause::Login, "correct user and password").await;
    server.command::<()>(&[
        "ACL", "SETUSER", "limited", "on", ">pw", "~*", "+ping", "+info",
    ]);
    let limited = format!("redis://limited:pw@{at}");
    let said = wait_for_cause(limited, DownCause::NotPermitted, "users.acl").await;
    assert!(said.contains("NOPERM"), "{said}");
}

#[tokio::test]
async fn servers_of_another_kind_are_reported() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let (sentinel, server) = (&watched.sentinels()[0], &watched.group().servers()[0]);
    let as_server = format!("redis://{}", sentinel.name());
    let said = wait_for_cause_and_state(
        as_server,
        DownCause::IsSentinel,
        ServerState::Refused,
        "redis+sentinel://",
    )
    .await;
    assert!(said.contains("it is a Sentinel"), "{said}");

    let as_cluster = server.url().replacen("redis://", "redis+cluster://", 1);
    let said = wait_for_cause_and_state(
        as_cluster,
        DownCause::NotInCluster,
        ServerState::Refused,
        "redis://",
    )
    .await;
    assert_eq!(said.matches(&server.name()).count(), 1, "{said}");
    let another = RedisServer::start();
    let both = format!(
        "redis+cluster://{},{}",
        server.url().trim_start_matches("redis://"),
        another.name()
    );
    let said = wait_for_cause_and_state(
        both,
        DownCause::NotInCluster,
        ServerState::Refused,
        "redis://",
    )
    .await;
    assert!(
        said.contains("it is not a server of a Redis Cluster"),
        "{said}"
    );

    let as_sentinel = watched.url_by(&[server.name()], watched.group());
    wait_for_cause(as_sentinel, DownCause::NotSentinel, "26379").await;

    let web = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = web.local_addr().expect("a bound listener has an address");
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = web.accept().await {
            let answer = b"HTTP/1.1 400 Bad Request\r\n\r\n";
            connection.write_all(answer).await.ok();
        }
    });
    wait_for_cause(
        format!("redis://{address}"),
        DownCause::NotRedis,
        "another program",
    )
    .await;
}

/// twemproxy 0.5.0 answers `PING` itself. At `HELLO`, it closes the connection, and drops the answers before it.
#[tokio::test]
async fn twemproxy_is_named() {
    const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
    for answer in ["+PONG\r\n", "-NOAUTH Authentication required\r\n"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                let mut request = [0; PING.len()];
                while connection.read_exact(&mut request).await.is_ok() && request == PING {
                    connection.write_all(answer.as_bytes()).await.ok();
                }
            }
        });
        let url = format!("redis://{address}");
        let said = wait_for_cause(url, DownCause::UnsupportedProxy, "behind the proxy").await;
        assert!(
            said.contains("twemproxy") && !said.contains("TLS"),
            "{said}"
        );
    }
}

#[tokio::test]
async fn wrong_tls_settings_are_reported() {
    let (authority, other_authority) = (Authority::default(), Authority::new("another"));
    let plain = RedisServer::start();
    let tls = RedisServer::options()
        .behind_tls(&authority.certificate())
        .start();
    let trusting = |at: String, trusted: &Authority| {
        NodeSpec::from(format!("rediss://{at}")).tls(Tls::new().ca_pem(trusted.pem()))
    };
    let to_plain = trusting(plain.name(), &authority);
    wait_for_cause(to_plain, DownCause::PortIsPlain, "redis:// in its URL").await;
    let to_tls = format!("redis://{}", tls.name());
    wait_for_cause(to_tls, DownCause::PortIsTls, "rediss:// in its URL").await;
    let untrusted = trusting(tls.name(), &other_authority);
    wait_for_cause(untrusted, DownCause::Certificate, "add ca= to its URL").await;
    let elsewhere = authority.certificate_for(&["elsewhere.example"], Validity::Now);
    let elsewhere = RedisServer::options().behind_tls(&elsewhere).start();
    let said = wait_for_cause(
        trusting(elsewhere.name(), &authority),
        DownCause::Certificate,
        "subject alternative name",
    )
    .await;
    assert!(said.contains("elsewhere.example"), "{said}");

    let demanding = RedisServer::options().behind_tls(&authority.certificate());
    let demanding = demanding.client_authority(&authority).start();
    let none = trusting(demanding.name(), &authority);
    wait_for_cause(none, DownCause::ClientCertificate, "cert= and key=").await;
    let untrusted = ClientFiles::new(&authority, &other_authority.certificate());
    let other = format!("rediss://{}?{}", demanding.name(), untrusted.options());
    wait_for_cause(other, DownCause::ClientCertificate, "tls-ca-cert-file").await;
}

#[tokio::test]
async fn wrong_sentinel_settings_are_reported() {
    let watched = SentinelDeployment::options()
        .replicas(0)
        .sentinel_login("locks", "pw");
    let watched = watched.start().await;
    let url = watched.url(watched.group());
    let unknown = url.replace("/group-0", "/group-x");
    wait_for_cause(unknown.clone(), DownCause::UnknownGroup, "SENTINEL MASTERS").await;
    let wrong = url.replace("sentinel_password=pw", "sentinel_password=hunter2");
    let said = wait_for_cause(wrong, DownCause::SentinelLogin, "sentinel_password=").await;
    assert!(!said.contains("hunter2"), "{said}");
    let (without_login, _) = url.split_once('?').expect("the URL has a login");
    wait_for_cause(without_login, DownCause::SentinelLogin, "sentinel_user=").await;
    let [dead, rest @ ..] = watched.sentinels() else {
        panic!("there are no sentinels")
    };
    dead.kill();
    wait_for_cause(unknown, DownCause::UnknownGroup, "SENTINEL MASTERS").await;
    rest.iter().for_each(RedisServer::kill);
    wait_for_cause(url, DownCause::NotListening, "start it").await;
}

/// The servers of one group, or of one cluster, are one node. The fix shows the correct URL.
#[tokio::test]
async fn members_of_a_group_or_cluster_that_are_listed_as_nodes_are_reported() {
    let watched = SentinelDeployment::options().also_permitted(READ_SETTINGS);
    let watched = watched.replicas(2).start().await;
    let servers = watched.group().servers();
    let locks = manager(servers.iter().map(RedisServer::url));
    let of_group = eventually_async(DEADLINE, "both replicas are reported", || async {
        let report = check(&locks).await;
        let mut findings = report.findings.iter();
        let found = findings.find(|finding| {
            finding.kind == FindingKind::Down(DownCause::IsReplica)
                && finding.summary.contains(&servers[0].name())
                && finding.nodes.len() == 2
        });
        found.cloned().ok_or(report)
    })
    .await;
    assert_eq!(of_group.severity, Severity::Problem);
    assert!(
        of_group.fix.contains("redis+sentinel://host:26379"),
        "{of_group}"
    );

    let cluster = Cluster::start().await;
    let locks = manager(cluster.servers().iter().map(RedisServer::url));
    let of_cluster = eventually_async(DEADLINE, "all members are reported", || async {
        let report = check(&locks).await;
        let mut findings = report.findings.iter();
        let found =
            findings.find(|finding| finding.kind == FindingKind::Down(DownCause::InCluster));
        let all = found.filter(|found| found.nodes.len() == cluster.servers().len());
        all.cloned().ok_or(report)
    })
    .await;
    assert!(
        of_cluster.fix.contains("redis+cluster://host:6379"),
        "{of_cluster}"
    );
}

/// Before Redis 7.0, a server does not answer while it loads its data.
#[tokio::test]
async fn a_server_that_loads_its_data_is_reported() {
    let options = RedisServer::options().also_permitted(READ_SETTINGS);
    let server = if is_before_7() {
        options.start()
    } else {
        options.argument("--enable-debug-command", "yes").start()
    };
    let fill = "for i = 1, 10000 do redis.call('SET', 'filler:' .. i, string.rep('x', 100)) end";
    server.command::<()>(&["EVAL", fill, "0"]);
    if !is_before_7() {
        server.set_config("loading-process-events-interval-bytes", "1024");
    }
    server.set_config("key-load-delay", "5000");
    let client = redis::Client::open(server.admin_url()).expect("the URL is valid");
    let mut connection = client.get_connection().expect("the server answers");
    // The answer comes after a minute, when all data is loaded. So the test does not wait for it.
    let reload = redis::cmd("DEBUG").arg("RELOAD").get_packed_command();
    connection
        .send_packed_command(&reload)
        .expect("the command is sent");
    if is_before_7() {
        wait_for_cause(server.url(), DownCause::Silent, "the server hangs").await;
        return;
    }
    let locks = manager([server.url()]);
    let found = eventually_async(DEADLINE, "the server is reported as loading", || async {
        let report = check(&locks).await;
        let mut findings = report.findings.iter();
        let found = findings.find(|finding| finding.kind == FindingKind::Down(DownCause::Loading));
        found.cloned().ok_or(report)
    })
    .await;
    assert!(found.fix.contains("loaded its data"), "{found}");
}
