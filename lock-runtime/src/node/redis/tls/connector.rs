//! Opens TLS connections with the current certificates.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::Tls;
use super::files::{Certificates, system_roots};
use super::messages::handshake_failed;
use crate::node::connect_error::{ConnectError, DownCause};
use crate::telemetry::{log, report};
use crate::util::mutex::Locked;

/// A TLS stream, boxed because it is large.
pub(crate) type Stream = Box<TlsStream<TcpStream>>;

/// Opens TLS connections, reloading the certificate files for each one. Nodes with equal settings share a connector.
pub(crate) struct Connector {
    tls: Tls,
    /// The system's CAs. Loaded only if the settings have no CA, pin or custom configuration.
    system: Option<Arc<RootCertStore>>,
    current: Mutex<Current>,
    reading: SingleFlight,
}

/// The TLS configuration built from the last valid certificates.
struct Current {
    configuration: Arc<ClientConfig>,
    fingerprint: u64,
    /// The error of the last reload, if it failed. Kept to avoid repeating the same warning.
    error: Option<String>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tls.fmt(f)
    }
}

impl Connector {
    /// Validates the settings and loads the certificates.
    ///
    /// # Errors
    ///
    /// Fails if the settings are invalid, or a certificate or key cannot be used. The message never quotes a file's
    /// contents.
    pub(crate) fn open(tls: Tls) -> Result<Arc<Self>, String> {
        tls.check()?;
        let trusts_system = tls.ca.is_none() && tls.pin.is_none() && tls.custom.is_none();
        let system = trusts_system.then(system_roots).transpose()?;
        let certificates = Certificates::read(&tls)?;
        let current = Current {
            configuration: match &tls.custom {
                Some(custom) => custom.configuration(),
                None => certificates.configuration(system.as_ref())?,
            },
            fingerprint: certificates.fingerprint(),
            error: None,
        };
        drop(certificates);
        Ok(Arc::new(Self {
            tls,
            system,
            current: Mutex::new(current),
            reading: SingleFlight::default(),
        }))
    }

    pub(crate) fn has_settings(&self, tls: &Tls) -> bool {
        self.tls == *tls
    }

    /// Returns whether `host` is a valid DNS name or IP address to verify a certificate against.
    pub(crate) fn can_verify(host: &str) -> bool {
        ServerName::try_from(host).is_ok()
    }

    /// Reloads the certificate files and performs the TLS handshake. `limit` applies to each step separately.
    pub(crate) async fn handshake(
        self: &Arc<Self>,
        stream: TcpStream,
        host: &str,
        limit: Duration,
    ) -> Result<Stream, ConnectError> {
        let host = self.tls.server_name.as_deref().unwrap_or(host);
        let Ok(name) = ServerName::try_from(host.to_owned()) else {
            return Err("its host is not a name that a certificate can have".into());
        };
        self.read_files(limit).await;
        let connector = TlsConnector::from(Arc::clone(&self.current().configuration));
        let handshake = Box::pin(async move { connector.connect(name, stream).await });
        let handshake = async {
            match &self.tls.custom {
                Some(custom) => custom.run(handshake).await,
                None => handshake.await,
            }
        };
        match timeout(limit, handshake).await {
            Ok(Ok(stream)) => Ok(Box::new(stream)),
            Ok(Err(error)) => Err(handshake_failed(&error)),
            // A plaintext Redis port can cause a timeout, because it keeps waiting for the end of a line.
            Err(_) => Err(DownCause::PortIsPlain.because(format!(
                "no answer to the TLS handshake within {limit:.0?}; the server hangs, or the port is one without TLS"
            ))),
        }
    }

    /// Reloads the certificate files. On an error or timeout, the previous certificates stay in use.
    async fn read_files(self: &Arc<Self>, limit: Duration) {
        if !self.tls.has_files() {
            return;
        }
        let this = Arc::clone(self);
        let read = self.reading.run(move || this.update());
        if timeout(limit, read).await.is_err() {
            self.warn_once(&format!("they cannot be read in {limit:.0?}"));
        }
    }

    fn update(&self) {
        let renewed = Certificates::read(&self.tls).and_then(|certificates| {
            let fingerprint = certificates.fingerprint();
            if fingerprint == self.current().fingerprint {
                return Ok(None);
            }
            let configuration = certificates.configuration(self.system.as_ref())?;
            Ok(Some((fingerprint, configuration)))
        });
        match renewed {
            Ok(None) => self.current().error = None,
            Ok(Some((fingerprint, configuration))) => {
                *self.current() = Current {
                    configuration,
                    fingerprint,
                    error: None,
                };
                let tls = format!("{:?}", self.tls);
                report(move || log!(info, tls, "certificates were renewed"));
            }
            Err(reason) => self.warn_once(&reason),
        }
    }

    fn warn_once(&self, reason: &str) {
        let before = self.current().error.replace(reason.to_owned());
        if before.as_deref() != Some(reason) {
            let reason = reason.to_owned();
            report(move || {
                log!(warn,
                    %reason,
                    "cannot read the renewed certificates, so the old ones stay in use"
                );
            });
        }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.locked()
    }
}

/// Runs at most one blocking task at a time, even if the callers waiting for it are cancelled.
#[derive(Default)]
struct SingleFlight(sync::Mutex<Option<JoinHandle<()>>>);

impl SingleFlight {
    /// Runs `work` and waits for it. If a cancelled caller left a task behind, waits for that task instead.
    async fn run(&self, work: impl FnOnce() + Send + 'static) {
        let mut running = self.0.lock().await;
        let work = running.get_or_insert_with(|| spawn_blocking(work));
        // Ignore a panic, because all that matters here is that the task has ended.
        let _ = work.await;
        *running = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn host_names_and_addresses_can_be_verified() {
        for host in ["host", "node-1.example_x.org", "node.", "10.0.0.1", "::1"] {
            assert!(Connector::can_verify(host), "{host}");
        }
        for host in ["", "-", "a..b", "1.2.3", "h,i"] {
            assert!(!Connector::can_verify(host), "{host}");
        }
    }

    #[tokio::test]
    async fn work_that_hangs_is_not_started_again() {
        let works = SingleFlight::default();
        let starts = Arc::new(AtomicUsize::new(0));
        let (resume, resumed) = mpsc::channel::<()>();
        let resumed = Arc::new(Mutex::new(resumed));
        let work = || {
            let starts = Arc::clone(&starts);
            let resumed = Arc::clone(&resumed);
            move || {
                starts.fetch_add(1, Ordering::SeqCst);
                let resumed = resumed.locked();
                // Block until the test sends a message or drops the sender.
                let _ = resumed.recv();
            }
        };
        for _ in 0..3 {
            let waited = timeout(Duration::from_millis(20), works.run(work())).await;
            assert!(waited.is_err(), "the work hangs");
        }
        resume.send(()).expect("the work waits");
        works.run(work()).await;
        assert!(starts.load(Ordering::SeqCst) <= 1);
        drop(resume);
        works.run(work()).await;
        assert_eq!(starts.load(Ordering::SeqCst), 2);
    }
}
