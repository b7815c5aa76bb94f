//! Certificates that are self-signed, or have another name than the host.

use super::{TTL, assert_refused, config_error, manager, try_cycle};
use lock_runtime::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use lock_runtime::rustls::sign::{CertifiedKey, SingleCertAndKey};
use lock_runtime::rustls::{
    ALL_VERSIONS, ClientConfig, KeyLog, RootCertStore, ServerConfig, crypto,
};
use lock_runtime::{NodeSpec, Tls};
use lock_tests::certificates::Validity;
use lock_tests::{Authority, Certificate, Cluster, RedisServer, cycle};
use std::sync::{Arc, Mutex};

#[expect(deprecated, reason = "the library uses it too")]
fn ring() -> Arc<crypto::CryptoProvider> {
    Arc::new(crypto::ring::default_provider())
}

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

fn trusting(authority: &Authority) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(der(&authority.pem())).unwrap();
    ClientConfig::builder_with_provider(ring())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth()
}

#[tokio::test]
async fn a_cluster_that_announces_addresses_is_verified_by_its_name() {
    let certificate = Authority::default().certificate_for(&["cache.example"], Validity::Now);
    let cluster = Cluster::options()
        .primaries(2)
        .server(|server| server.behind_tls(&certificate))
        .start()
        .await;
    let named = |name: &str| manager(format!("{}&server_name={name}", cluster.url()));
    assert_refused(&manager(cluster.url()), "is not for 127.0.0.1").await;
    assert_refused(&named("other.example"), "is not for other.example").await;
    let locks = named("cache.example");
    for key in cluster.key_on_each("k") {
        try_cycle(&locks, &key).await.unwrap();
    }
}

#[tokio::test]
async fn only_a_pinned_certificate_is_trusted() {
    let authority = Authority::default();
    let other = authority.certificate().pem + &authority.pem();
    for certificate in [
        Certificate::self_signed_authority(),
        authority.certificate_for(&["other.example"], Validity::Past),
    ] {
        let server = RedisServer::options().behind_tls(&certificate).start();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &other).unwrap();
        let locks = manager(format!(
            "rediss://{}?pin={}",
            server.name(),
            file.path().display()
        ));
        assert_refused(&locks, "is not pinned").await;
        std::fs::write(&file, other.clone() + &certificate.pem).unwrap();
        cycle(&locks, "k", TTL).await;
    }
}

#[tokio::test]
async fn a_pinned_certificate_without_its_key_is_refused() {
    let [pinned, other] = [(); 2].map(|()| Certificate::self_signed_server());
    for version in ALL_VERSIONS {
        let builder = ServerConfig::builder_with_provider(ring())
            .with_protocol_versions(&[version])
            .unwrap();
        let key = PrivateKeyDer::from_pem_slice(other.key.as_bytes()).unwrap();
        let key = builder
            .crypto_provider()
            .key_provider
            .load_private_key(key)
            .unwrap();
        let shown = SingleCertAndKey::from(CertifiedKey::new(vec![der(&pinned.pem)], key));
        let server = builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(shown));
        let server = tokio_rustls::TlsAcceptor::from(Arc::new(server));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let node = NodeSpec::from(format!("rediss://{}", listener.local_addr().unwrap()));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                server.accept(client).await.ok();
            }
        });
        assert_refused(
            &manager(node.tls(Tls::new().pin_pem(&pinned.pem))),
            "was not signed",
        )
        .await;
    }
}

#[tokio::test]
async fn a_rustls_configuration_decides_and_does_not_run_on_the_renewing_thread() {
    #[derive(Debug, Default)]
    struct Threads(Mutex<Vec<String>>);
    impl KeyLog for Threads {
        fn log(&self, _: &str, _: &[u8], _: &[u8]) {
            self.0
                .lock()
                .unwrap()
                .push(std::thread::current().name().unwrap_or_default().to_owned());
        }
    }
    let authority = Authority::default();
    let server = RedisServer::options()
        .behind_tls(&authority.certificate())
        .start();
    let with = |own: ClientConfig| {
        manager(
            NodeSpec::from(format!("rediss://{}", server.name()))
                .tls(Tls::new().rustls_config(own)),
        )
    };
    assert_refused(&with(trusting(&Authority::new("another"))), "not trusted").await;
    let threads = Arc::new(Threads::default());
    let mut own = trusting(&authority);
    own.key_log = threads.clone();
    try_cycle(&with(own), "k").await.unwrap();
    let threads = threads.0.lock().unwrap();
    assert!(
        !threads.is_empty() && threads.iter().all(|name| name != "lock-runtime"),
        "{threads:?}"
    );
}

#[test]
fn settings_that_cannot_work_stop_the_start() {
    let authority = Authority::default();
    let ca = || Tls::new().ca_pem(authority.pem());
    for (tls, reason) in [
        (ca().pin_pem(authority.pem()), "exclude each other"),
        (ca().rustls_config(trusting(&authority)), "replaces ca"),
        (ca().server_name("cache.example:6380"), "without a port"),
        (Tls::new().pin_pem(""), "contains no certificate"),
        (
            ca().client_pem(include_str!("version_1.pem"), authority.certificate().key),
            "X.509 v3",
        ),
    ] {
        let error = config_error(NodeSpec::from("rediss://127.0.0.1:1").tls(tls));
        assert!(error.contains(reason), "{error}");
    }
    assert!(config_error("redis://127.0.0.1:1?pin=x").contains("need TLS"));
}
