//! TLS certificates: which ones are accepted, how errors explain the others, and what happens when files change.

use super::{TTL, assert_refused};
use lock_runtime::{ConfigError, LockManager, NodeSpec, Tls};
use lock_tests::certificates::{ClientFiles, Validity};
use lock_tests::logs::{capture, captured};
use lock_tests::{Authority, Certificate, DEADLINE, Disk, RedisServer, cycle, eventually, ready};
use std::assert_matches;
use std::path::Path;
use std::time::Duration;

/// Long, so that a busy machine does not look like an outage.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

fn behind_tls(certificate: &Certificate) -> RedisServer {
    RedisServer::options().behind_tls(certificate).start()
}

fn node(host: &str, server: &RedisServer, tls: Tls) -> NodeSpec {
    NodeSpec::from(format!("rediss://{host}:{}", server.port())).tls(tls)
}

fn manager(node: impl Into<NodeSpec>) -> LockManager {
    super::manager(node, NODE_TIMEOUT)
}

/// The first attempt must already return this reason.
async fn assert_rejected(node: NodeSpec, reason: &str) {
    let error = manager(node).lock("k").ttl(TTL).acquire().await;
    let message = error.expect_err(reason).to_string();
    assert!(message.contains(reason), "not {reason:?}: {message}");
}

async fn assert_accepted(node: NodeSpec) {
    cycle(&manager(node), "k", TTL).await;
}

#[tokio::test]
async fn a_certificate_must_name_the_host_of_the_url() {
    let authority = Authority::default();
    let trusting = || Tls::new().ca_pem(authority.pem());
    let certificate_for = |hosts: &[&str]| authority.certificate_for(hosts, Validity::Now);

    let server = behind_tls(&certificate_for(&["127.0.0.1"]));
    assert_accepted(node("127.0.0.1", &server, trusting())).await;
    let reason = "the certificate of the server is not for localhost, but for 127.0.0.1";
    assert_rejected(node("localhost", &server, trusting()), reason).await;

    let server = behind_tls(&certificate_for(&["LocalHost"]));
    assert_accepted(node("localhost", &server, trusting())).await;
    assert_accepted(node("LOCALHOST", &server, trusting())).await;
    let reason = "the certificate of the server is not for 127.0.0.1, but for LocalHost";
    assert_rejected(node("127.0.0.1", &server, trusting()), reason).await;

    let many = [
        "a.example",
        "b.example",
        "c.example",
        "d.example",
        "10.0.0.1",
    ];
    let server = behind_tls(&certificate_for(&many));
    assert_rejected(
        node("127.0.0.1", &server, trusting()),
        "not for 127.0.0.1, but for a.example, b.example, c.example, …",
    )
    .await;

    // A certificate with a common name only. TLS clients ignore that name today.
    let server = behind_tls(&certificate_for(&[]));
    let reason = "not for 127.0.0.1, but for no host: it has no subject alternative name";
    assert_rejected(node("127.0.0.1", &server, trusting()), reason).await;
}

#[tokio::test]
async fn a_certificate_must_be_valid_now_and_signed_by_a_trusted_authority() {
    let authority = Authority::default();
    let trusting = |authority: &Authority| Tls::new().ca_pem(authority.pem());
    let host = "127.0.0.1";

    let server = behind_tls(&authority.certificate());
    let another = Authority::new("another");
    let reason = "the certificate of the server is of an authority that is not trusted";
    assert_rejected(node(host, &server, trusting(&another)), reason).await;
    let same_name = Authority::default();
    let reason = "the certificate of the server was not signed by the authority that it names";
    assert_rejected(node(host, &server, trusting(&same_name)), reason).await;
    let indented = format!("  {}", authority.pem().replace('\n', "\r\n  "));
    assert_accepted(node(host, &server, Tls::new().ca_pem(indented))).await;
    let both = format!("{}{}", another.pem(), authority.pem());
    assert_accepted(node(host, &server, Tls::new().ca_pem(both))).await;

    for (validity, reason) in [
        (Validity::Past, "has expired, by the clock here"),
        (Validity::Future, "is not valid yet, by the clock here"),
    ] {
        let server = behind_tls(&authority.certificate_for(&[host], validity));
        let reason = format!("the certificate of the server {reason}");
        assert_rejected(node(host, &server, trusting(&authority)), &reason).await;
    }

    let self_signed = Certificate::self_signed_server();
    let server = behind_tls(&self_signed);
    assert_accepted(node(host, &server, Tls::new().ca_pem(&self_signed.pem))).await;
    let self_signed = Certificate::self_signed_authority();
    let server = behind_tls(&self_signed);
    let reason = "the certificate of the server is one of an authority (CA:TRUE)";
    assert_rejected(
        node(host, &server, Tls::new().ca_pem(&self_signed.pem)),
        reason,
    )
    .await;
}

/// In TLS 1.3, the handshake succeeds for the client before the server checks its certificate. The server refuses it
/// later.
#[tokio::test]
async fn a_server_can_require_a_client_certificate() {
    let (authority, client_authority) = (Authority::default(), Authority::new("clients"));
    let another = Authority::new("another");
    let expired = client_authority.certificate_for(&["client"], Validity::Past);
    for (version, missing) in [
        (
            "TLSv1.3",
            "the server requires a client certificate; add cert= and key= to the URL",
        ),
        ("TLSv1.2", "it requires a client certificate, or"),
    ] {
        let server = RedisServer::options()
            .behind_tls(&authority.certificate())
            .client_authority(&client_authority)
            .argument("--tls-protocols", version)
            .start();
        let trusting = || Tls::new().ca_pem(authority.pem());
        let showing = |client: &Certificate| trusting().client_pem(&client.pem, &client.key);
        let host = "127.0.0.1";
        assert_accepted(node(
            host,
            &server,
            showing(&client_authority.certificate()),
        ))
        .await;
        assert_accepted(server.url().into()).await;
        assert_rejected(node(host, &server, trusting()), missing).await;
        let client = another.certificate();
        let reason = "the server does not trust the authority of the client certificate";
        assert_rejected(node(host, &server, showing(&client)), reason).await;
        let reason = "the client certificate has expired, by the server's clock";
        assert_rejected(node(host, &server, showing(&expired)), reason).await;
    }
}

/// Both certificates and both authorities are replaced.
#[tokio::test]
async fn new_certificates_are_used_without_a_restart_of_the_service() {
    let (authority, client_authority) = (Authority::new("old"), Authority::new("old clients"));
    let server = RedisServer::options()
        .behind_tls(&authority.certificate())
        .client_authority(&client_authority)
        .start();
    let files = ClientFiles::new(&authority, &client_authority.certificate());
    let url = format!("rediss://{}?{}", server.name(), files.options());
    let from_files = manager(&url);
    let client = client_authority.certificate();
    let tls = Tls::new().ca_pem(authority.pem());
    let tls = tls.client_pem(&client.pem, &client.key);
    let from_memory = manager(node("127.0.0.1", &server, tls));
    cycle(&from_memory, "k", TTL).await;
    cycle(&from_files, "k", TTL).await;
    let lease = from_files.lock("held").ttl(TTL).acquire().await;
    let lease = lease.expect("free");

    let (authority, client_authority) = (Authority::new("new"), Authority::new("new clients"));
    server.renew_certificate(&authority.certificate());
    server.renew_client_authority(&client_authority);
    // The server is first, because nothing can replace both at the same moment.
    server.restart(Disk::Lose).await;
    let reason = "is of an authority that is not trusted";
    assert_refused(&from_files, reason).await;
    files.trust(&authority.pem());
    let reason = "does not trust the authority of the client certificate";
    assert_refused(&from_files, reason).await;
    files.show(&client_authority.certificate());
    ready(&from_files).await;
    lease.extend().await.expect("held");
    lease.release().await.expect("held");
    cycle(&from_files, "k", TTL).await;
    let error = from_memory.lock("k").ttl(TTL).acquire().await;
    let message = error
        .expect_err("certificates in memory stay the same")
        .to_string();
    assert!(
        message.contains("is of an authority that is not trusted"),
        "{message}"
    );
}

/// A part of each warning about invalid files.
const WARNING: &str = "the old ones stay in use";

#[tokio::test]
async fn invalid_new_certificates_cause_a_warning_and_the_old_ones_stay_in_use() {
    capture();
    let (authority, client_authority) = (Authority::default(), Authority::new("clients"));
    let server = RedisServer::options()
        .behind_tls(&authority.certificate())
        .client_authority(&client_authority)
        .start();
    let good = client_authority.certificate();
    let files = ClientFiles::new(&authority, &good);
    let url = format!("rediss://{}?{}", server.name(), files.options());
    let locks = manager(&url);
    cycle(&locks, "k", TTL).await;
    let reconnect = async || {
        let before: u64 = connections(&server);
        let _: u64 = server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        eventually(DEADLINE, "the manager has connected again", || {
            connections(&server) > before
        })
        .await;
        ready(&locks).await;
        cycle(&locks, "k", TTL).await;
    };
    let warnings = |text: &str| {
        let log = captured();
        let is_warning = |line: &&str| line.contains("WARN") && line.contains(text);
        log.lines().filter(is_warning).count()
    };
    // The certificate is new, and its key is still the old one. Tools replace them one after the other.
    std::fs::write(files.certificate(), client_authority.certificate().pem).unwrap();
    reconnect().await;
    reconnect().await;
    assert_eq!(warnings("it is the key of another certificate"), 1);
    std::fs::write(files.ca(), "-----BEGIN CERTIFICATE-----\nhunter2").unwrap();
    reconnect().await;
    assert_eq!(warnings(WARNING), 2, "{}", captured());
    std::fs::remove_file(files.key()).unwrap();
    reconnect().await;
    files.trust(&authority.pem());
    reconnect().await;
    assert_eq!(warnings("cannot be read from"), 1, "{}", captured());
    assert_eq!(warnings(WARNING), 3, "{}", captured());

    files.show(&client_authority.certificate());
    reconnect().await;
    assert_eq!(warnings(WARNING), 3, "{}", captured());
    assert!(
        captured().contains("certificates were renewed"),
        "{}",
        captured()
    );
    assert!(!captured().contains("hunter2"), "{}", captured());
}

/// The number of connections since the server was started.
fn connections(server: &RedisServer) -> u64 {
    let info: redis::InfoDict = server.command(&["INFO", "stats"]);
    info.get("total_connections_received").expect("a number")
}

#[test]
fn invalid_certificates_are_reported_when_the_manager_is_built() {
    let authority = Authority::default();
    let (client, another) = (authority.certificate(), authority.certificate());
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let ca = file("ca.pem", &authority.pem());
    let certificate = file("client.pem", &client.pem);
    let key = file("client.key", &client.key);
    let trusting = |path: &Path| Tls::new().ca_file(path);
    let good = || trusting(&ca);
    let node = |tls| NodeSpec::from("rediss://:hunter2@redis.example:1").tls(tls);
    let build = |tls| LockManager::builder().prefix("").node(node(tls)).build();
    build(good().client_files(&certificate, &key)).expect("valid files");
    // One file can contain both, in any order, with text between them.
    let one = format!("The key:\n{}\nAnd\n{}", client.key, client.pem);
    let one = file("both.pem", &one);
    build(good().client_files(&one, &one)).expect("valid files");

    let missing_file = directory.path().join("missing.pem");
    let empty = file("empty.pem", "");
    let garbage = file("garbage.pem", "-----BEGIN CERTIFICATE-----\nhunter2\n");
    let invalid = "-----BEGIN CERTIFICATE-----\naHVudGVyMg==\n-----END CERTIFICATE-----\n";
    let invalid = file("invalid.pem", invalid);
    let large = file("large.pem", &authority.pem().repeat(1 << 12));
    let encrypted = client.key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    let encrypted = file("encrypted.key", &encrypted);
    let another = file("another.key", &another.key);
    for (tls, reason) in [
        (trusting(&missing_file), "No such file"),
        (trusting(directory.path()), "it is not a file"),
        (trusting(Path::new("/dev/zero")), "it is not a file"),
        (trusting(&empty), "it contains no certificate"),
        (trusting(&key), "it contains no certificate"),
        (trusting(&garbage), "it is not PEM"),
        (trusting(&invalid), "not a usable certificate"),
        (trusting(&large), "larger than 1 MiB"),
        (
            Tls::new().ca_pem("hunter2"),
            "the CA certificates (PEM): it contains no certificate",
        ),
        (
            good().client_files(&missing_file, &key),
            "the client certificate cannot be read from",
        ),
        (
            good().client_files(&certificate, &missing_file),
            "the key of the client certificate cannot be read from",
        ),
        (
            good().client_files(&key, &key),
            "it contains no certificate",
        ),
        (
            good().client_files(&certificate, &certificate),
            "it contains no unencrypted PEM private key",
        ),
        (
            good().client_files(&certificate, &encrypted),
            "no unencrypted",
        ),
        (
            good().client_files(&certificate, &another),
            "it is the key of another certificate",
        ),
        (
            good().client_files(&invalid, &key),
            "it is not a usable client certificate",
        ),
        (
            good().client_pem(&client.pem, "hunter2"),
            "it contains no unencrypted PEM private key",
        ),
    ] {
        let error = build(tls).expect_err(reason);
        assert_matches!(error, ConfigError::Node { position: 1, .. });
        let message = format!("{error} {error:?}");
        assert!(message.contains(reason), "not {reason:?}: {message}");
        assert!(message.contains("rediss://redis.example:1"), "{message}");
        assert!(!message.contains("hunter2"), "{message}");
        let secret = client.key.lines().nth(1).expect("base64");
        assert!(!message.contains(secret), "{message}");
    }
}
