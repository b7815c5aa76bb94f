//! Nodes behind TLS: locks work as without it, and errors explain what is wrong with a port.

use super::{TTL, assert_refused, manager, try_cycle};
use lock_runtime::{LockManager, LockManagerBuilder, NodeSpec, Tls};
use lock_tests::{
    Authority, DEADLINE, Disk, Fleet, Mode, RedisServer, cycle, eventually, eventually_async, ready,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
#[expect(deprecated, reason = "these tests do not need what it lacks")]
use tokio_rustls::rustls::crypto::ring::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{HandshakeKind, ServerConfig};
use tokio_rustls::server::TlsStream;

/// Long, so that a busy machine does not look like an outage.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

fn behind_tls(nodes: usize) -> Fleet {
    let authority = Authority::default();
    Fleet::of((0..nodes).map(|_| RedisServer::options().behind_tls(&authority.certificate())))
}

/// The error of the first attempt to acquire a lock.
async fn first_error(node: impl Into<NodeSpec>, node_timeout: Duration) -> String {
    let locks = manager(node, node_timeout);
    let error = locks.lock("k").ttl(TTL).acquire().await;
    error.expect_err("the node cannot be used").to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_exclude_renew_fence_and_wake_over_tls() {
    let fleet = behind_tls(5);
    fleet.bootstrap().await;
    let (holder, other) = (fleet.patient_manager().await, fleet.patient_manager().await);

    let request = holder.lock("k").ttl(TTL).fenced(true);
    let lease = request.acquire().await.expect("free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    let busy = other.lock("k").ttl(TTL).acquire().await;
    assert!(busy.expect_err("held").is_busy());
    lease.extend().await.expect("renewed");
    let fence = lease.fence().expect("it is fenced");
    lease.release().await.expect("released");
    let request = other.lock("k").ttl(TTL).fenced(true);
    let lease = request.acquire().await.expect("free again");
    assert!(lease.fence().expect("it is fenced") > fence);
    lease.release().await.expect("released");

    let ttl = Duration::from_secs(2);
    let body = holder.lock("k").ttl(ttl).run(|lease| async move {
        tokio::time::sleep(ttl * 5 / 2).await;
        !lease.is_lost()
    });
    assert!(body.await.expect("free"), "the lease was not renewed");

    fleet.assert_no_keys("k").await;
    fleet.assert_waiter_is_notified(&holder, &other).await;
    fleet.assert_no_keys("k*").await;
}

#[tokio::test]
async fn a_password_is_only_sent_to_a_trusted_server() {
    let authority = Authority::default();
    let options = RedisServer::options().behind_tls(&authority.certificate());
    let server = options.password("hunter2").start();
    cycle(&manager(server.url(), NODE_TIMEOUT), "k", TTL).await;

    let wrong = server.url().replace("hunter2", "hunter3");
    let wrong_password = first_error(&wrong, NODE_TIMEOUT).await;
    assert!(wrong_password.contains("WRONGPASS"), "{wrong_password}");
    let (url, _) = wrong.split_once('?').expect("a URL with certificate files");
    let another = Tls::new().ca_pem(Authority::new("another").pem());
    server.reset_command_stats();
    let untrusted = first_error(NodeSpec::from(url).tls(another), NODE_TIMEOUT).await;
    assert!(untrusted.contains("not trusted"), "{untrusted}");
    assert_eq!(
        server.command_stats().get("auth"),
        None,
        "the password was sent to an untrusted server"
    );
    for message in [wrong_password, untrusted] {
        assert!(!message.contains("hunter"), "{message}");
    }
}

#[tokio::test]
async fn nodes_with_and_without_tls_can_be_mixed() {
    let authority = Authority::default();
    let plain = RedisServer::options;
    let tls = || RedisServer::options().behind_tls(&authority.certificate());
    let fleet = Fleet::of([plain(), tls(), plain(), tls(), plain()]);
    fleet.bootstrap().await;
    // The same text as in `LOCK_NODES`.
    let locks = LockManager::builder().prefix("").nodes(&fleet.lock_nodes());
    let locks = locks.node_timeout(NODE_TIMEOUT).build().unwrap();
    ready(&locks).await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    for server in &fleet.servers()[..2] {
        server.kill();
    }
    lease.extend().await.expect("three of five");
    lease.release().await.expect("three of five");
    cycle(&locks, "k", TTL).await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_restarted_node_is_used_again_over_tls() {
    let fleet = behind_tls(3);
    fleet.bootstrap().await;
    let max_ttl = Duration::from_secs(2);
    let locks = fleet.builder().max_ttl(max_ttl).build().unwrap();
    ready(&locks).await;
    let assert_all_nodes_are_used = async || {
        eventually_async(DEADLINE, "all nodes grant the lock", || async {
            let request = locks.lock("k").ttl(max_ttl).wait(DEADLINE);
            let lease = request.acquire().await.map_err(|error| error.to_string())?;
            let nodes = fleet.nodes_with("k");
            lease.release().await.map_err(|error| error.to_string())?;
            if nodes == 3 {
                Ok(())
            } else {
                Err(format!("{nodes} of 3"))
            }
        })
        .await;
    };
    assert_all_nodes_are_used().await;
    for server in fleet.servers() {
        server.kill();
        cycle(&locks, "with one node down", max_ttl).await;
        server.restart(Disk::Lose).await;
        assert_all_nodes_are_used().await;
    }
    fleet.assert_no_keys("*").await;
}

/// Requests that timed out must not create a lock later.
#[tokio::test]
async fn a_silent_network_leaves_no_keys() {
    let fleet = behind_tls(3).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet.builder().node_timeout(Duration::from_millis(500));
    let locks = locks.build().unwrap();
    ready(&locks).await;
    for mode in [Mode::Blackhole, Mode::HoldAnswers, Mode::DropAnswers] {
        for proxy in fleet.proxies() {
            proxy.set(mode.clone());
        }
        let error = locks.lock("k").ttl(TTL).acquire().await;
        assert!(error.expect_err("no node answers").is_outage());
        for proxy in fleet.proxies() {
            proxy.set(Mode::Pass);
        }
        cycle(&locks, "k", TTL).await;
        fleet.assert_no_keys("*").await;
    }
}

#[tokio::test]
async fn a_tls_handshake_without_an_answer_times_out_and_delays_no_other_node() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = listener.local_addr().unwrap();
    let (accepted, mut connections) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            accepted.send(connection).expect("the test runs");
        }
    });
    let fleet = behind_tls(2);
    let ca = Tls::new().ca_pem(Authority::default().pem());
    let silent = NodeSpec::from(format!("rediss://{silent}")).tls(ca);

    // The servers have just started, and the silent one hides that this is a new deployment. So the two servers have no
    // vote until they are older than `max_ttl`.
    let builder = fleet.builder().max_ttl(Duration::from_secs(1));
    let builder = builder.node_timeout(Duration::from_millis(100));
    let locks = builder.node(silent.clone()).build().unwrap();
    eventually_async(DEADLINE, "two of three nodes grant the lock", || {
        try_cycle(&locks, "k")
    })
    .await;

    // A handshake may take four times `node_timeout`, but at least 500 ms.
    let locks = manager(silent, Duration::from_millis(100));
    let reason = "no answer to the TLS handshake within 500ms";
    assert_refused(&locks, reason).await;
    for _ in 0..2 {
        let mut connection = connections.recv().await.expect("a connection");
        let mut hello = Vec::new();
        let whole = tokio::time::timeout(DEADLINE, connection.read_to_end(&mut hello)).await;
        whole.expect("the client closes the connection").ok();
        assert_eq!(hello.first(), Some(&0x16), "no TLS handshake");
    }
}

#[tokio::test]
async fn errors_explain_a_port_with_the_wrong_protocol() {
    let authority = Authority::default();
    let fleet = Fleet::of([
        RedisServer::options(),
        RedisServer::options().behind_tls(&authority.certificate()),
    ]);
    let [plain, tls] = fleet.servers() else {
        panic!("not two servers")
    };
    let trusting = || Tls::new().ca_pem(authority.pem());

    let node = NodeSpec::from(format!("rediss://:hunter2@{}", plain.name())).tls(trusting());
    let locks = manager(node, Duration::from_millis(100));
    // Redis answers a TLS handshake only if its random bytes contain a line break. So this can take several attempts.
    assert_refused(&locks, "the port is one without TLS").await;

    let message = first_error(format!("redis://:hunter2@{}", tls.name()), NODE_TIMEOUT).await;
    assert!(
        message.contains("the port may be one for TLS (rediss://)"),
        "{message}"
    );

    let web = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = web.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut connection, _)) = web.accept().await {
            connection
                .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
                .await
                .ok();
        }
    });
    let web = NodeSpec::from(format!("rediss://:hunter2@{address}")).tls(trusting());
    let message = first_error(web, NODE_TIMEOUT).await;
    assert!(message.contains("the port is one without TLS"), "{message}");
}

/// Starts a TLS server that passes each connection to `serve`.
async fn tls_server<F: Future<Output = ()> + Send>(
    authority: &Authority,
    serve: impl Fn(TlsStream<TcpStream>) -> F + Send + Sync + 'static,
) -> NodeSpec {
    let certificate = authority.certificate();
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).expect("PEM");
    let certificate = CertificateDer::from_pem_slice(certificate.pem.as_bytes()).expect("PEM");
    #[expect(deprecated, reason = "see above")]
    let provider = default_provider();
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .expect("a certificate");
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(connection).await {
                serve(stream).await;
            }
        }
    });
    NodeSpec::from(format!("rediss://{address}")).tls(Tls::new().ca_pem(authority.pem()))
}

#[tokio::test]
async fn a_tls_server_that_is_not_redis_is_refused() {
    const LIMIT: usize = 1 << 26;
    let authority = Authority::default();
    let web = tls_server(&authority, async |mut stream| {
        stream
            .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .ok();
        // Keeps the connection open until the client has read the answer.
        stream.read_to_end(&mut Vec::new()).await.ok();
    })
    .await;
    let message = first_error(web, NODE_TIMEOUT).await;
    assert!(
        message.contains("the answer is not from a Redis server"),
        "{message}"
    );

    let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
    let endless = tls_server(&authority, move |mut stream| {
        let sender = sender.clone();
        async move {
            let mut sent = 0;
            stream.write_all(b"+").await.ok();
            let text = vec![b'a'; 1 << 16];
            while sent < LIMIT && stream.write_all(&text).await.is_ok() {
                sent += text.len();
            }
            sender.send(sent).ok();
        }
    })
    .await;
    let message = first_error(endless, NODE_TIMEOUT * 2).await;
    assert!(
        message.contains("the answer is not from a Redis server"),
        "{message}"
    );
    let sent = receiver.recv().await.expect("the server has answered");
    assert!(sent < LIMIT, "{sent} bytes were read");
}

/// A resumed TLS session would skip the check of the certificate.
#[tokio::test]
async fn certificates_are_checked_for_every_connection() {
    let (sender, mut handshakes) = tokio::sync::mpsc::unbounded_channel();
    let node = tls_server(&Authority::default(), move |mut stream| {
        let sender = sender.clone();
        async move {
            // With this answer, the client also gets the tickets to resume the session.
            stream.write_all(b"-ERR not Redis\r\n").await.ok();
            sender.send(stream.get_ref().1.handshake_kind()).ok();
            stream.shutdown().await.ok();
            stream.read_to_end(&mut Vec::new()).await.ok();
        }
    })
    .await;
    let _locks = manager(node, NODE_TIMEOUT);
    for connection in 0..4 {
        let handshake = tokio::time::timeout(DEADLINE, handshakes.recv()).await;
        let handshake = handshake
            .expect("the client connects again")
            .expect("the server runs");
        assert_eq!(handshake, Some(HandshakeKind::Full), "{connection}");
    }
}

/// A reset discards requests that were not delivered yet. After a normal close, they could still arrive and create a
/// lock.
#[tokio::test]
async fn a_silent_connection_is_reset_and_not_closed() {
    let authority = Authority::default();
    let server = RedisServer::start();
    let address = server.address();
    let (sender, mut results) = tokio::sync::mpsc::unbounded_channel();
    let is_silent = Arc::new(tokio::sync::watch::Sender::new(false));
    let silence = Arc::clone(&is_silent);
    // A proxy for Redis. Once it is silent, it still reads requests, but delivers no answers.
    let node = tls_server(&authority, move |stream| {
        let (sender, mut silent) = (sender.clone(), silence.subscribe());
        async move {
            let (mut requests, mut answers) = tokio::io::split(stream);
            let redis = TcpStream::connect(address).await.expect("Redis runs");
            let (mut from_redis, mut to_redis) = redis.into_split();
            let answering = tokio::spawn(async move {
                tokio::select! {
                    _ = tokio::io::copy(&mut from_redis, &mut answers) => {}
                    _ = silent.wait_for(|silent| *silent) => {}
                }
                (from_redis, answers)
            });
            let result = tokio::io::copy(&mut requests, &mut to_redis).await;
            sender.send(result.map_err(|error| error.kind())).ok();
            drop(answering);
        }
    })
    .await;
    let locks = manager(node, Duration::from_millis(500));
    cycle(&locks, "k", TTL).await;
    is_silent.send_replace(true);
    let error = locks.lock("k").ttl(TTL).acquire().await;
    assert!(error.expect_err("the server is silent").is_outage());
    let result = tokio::time::timeout(DEADLINE, results.recv()).await;
    let result = result.expect("the client ends the connection");
    let result = result.expect("the server runs");
    assert_eq!(result, Err(std::io::ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn the_certificates_of_the_system_are_trusted_by_default() {
    let authority = Authority::default();
    let certificate = authority.certificate();
    let fleet = Fleet::of((0..3).map(|_| RedisServer::options().behind_tls(&certificate)));
    fleet.bootstrap().await;
    let urls = fleet
        .servers()
        .iter()
        .map(|server| format!("rediss://{}{}", lock_tests::acl::login(), server.name()));
    let urls: Vec<_> = urls.collect();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let system = directory.path().join("system.pem");
    std::fs::write(&system, authority.pem()).expect("a writable directory");

    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lock_child"));
    command
        .args(["hold", "k"])
        .env("LOCK_NODES", urls.join(","))
        .env("SSL_CERT_FILE", &system);
    let mut peer = lock_tests::processes::Peer::start(command);
    peer.expect("held").await;
    assert!(fleet.nodes_with("k") >= 2);
    peer.write_line("go on");
    peer.expect("released").await;

    // This process uses the certificates of the real system. They do not include the authority of this test.
    // A system without any certificates is a configuration error.
    let locks = urls
        .iter()
        .fold(LockManager::builder().prefix(""), LockManagerBuilder::node);
    match locks.node_timeout(NODE_TIMEOUT).build() {
        Ok(locks) => {
            let error = locks.lock("k").ttl(TTL).acquire().await;
            let message = error.expect_err("not trusted").to_string();
            assert!(
                message.contains("is of an authority that is not trusted"),
                "{message}"
            );
        }
        Err(error) => assert!(error.to_string().contains("ca-certificates"), "{error}"),
    }
}
