//! TLS settings: the trusted CAs and the client certificate.

mod connector;
mod custom;
mod files;
mod messages;
mod pem;
mod pinned;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::rustls::ClientConfig;

pub(crate) use connector::{Connector, Stream};
pub(crate) use messages::explain;

use custom::Custom;
use files::Source;

/// TLS settings for a node with a `rediss://` URL.
///
/// You can also set them in the URL:
/// `rediss://host:6379?ca=/etc/redis/ca.pem&cert=/etc/redis/client.pem&key=/etc/redis/client.key`.
///
/// By default, the server certificate must be valid, be issued by a trusted CA and match the URL's host. TLS 1.2 and
/// 1.3 are supported.
///
/// Files are reloaded for each new connection, so certificates can be rotated without a restart. If the new files are
/// invalid, the old ones stay in use and a warning is logged.
///
/// PEM data may be indented, quoted, or on one line with `\n` escapes. To stop trusting a certificate, delete it or
/// comment out its lines with `#`.
///
/// Requires the `tls` or `tls-aws-lc-rs` feature. See [which to choose](crate#tls).
///
/// With `pin=`, the server must present a certificate from that file and hold its private key, and names and dates are
/// ignored. Fetch it on a trusted network, with
/// `openssl s_client -connect host:port </dev/null | openssl x509 >server.pem`, and add a new certificate to the file
/// before you rotate it.
///
/// `server_name=` applies to all servers and sentinels of the node. Alternatively, have them announce their names, with
/// `cluster-announce-hostname` or `sentinel announce-hostnames yes`. Certificates must be X.509 v3. The library uses
/// the crypto provider that you install, and never installs one itself.
///
/// # Examples
///
/// ```
/// use lock_runtime::{NodeSpec, Tls};
///
/// let tls = Tls::new()
///     .ca_file("/etc/redis/ca.pem")
///     .client_files("/etc/redis/client.pem", "/etc/redis/client.key");
/// let node = NodeSpec::from("rediss://:password@redis-1.example.org:6379").tls(tls);
/// ```
#[doc(alias("ssl", "mtls"))]
#[derive(Clone, Default, PartialEq, Eq)]
#[must_use = "pass these settings to a node: NodeSpec::from(url).tls(…)"]
pub struct Tls {
    /// The CAs to trust instead of the system's.
    ca: Option<Source>,
    client: Option<Client>,
    pin: Option<Source>,
    server_name: Option<String>,
    custom: Option<Custom>,
}

/// The client certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Client {
    certificate: Source,
    key: Source,
}

impl Tls {
    /// Creates settings that trust the system's CAs and send no client certificate. `SSL_CERT_FILE` and `SSL_CERT_DIR`
    /// can select other CAs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts only the CAs in this PEM file.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca = Some(Source::File(path.into()));
        self
    }

    /// Trusts only the CAs in this PEM data.
    pub fn ca_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.ca = Some(Source::Pem(Arc::from(pem.as_ref())));
        self
    }

    /// Sets the client certificate and private key for mutual TLS (`tls-auth-clients yes`).
    ///
    /// Both files are PEM. The certificate file must include any intermediates up to the CA that the server trusts, and
    /// the key must be unencrypted.
    pub fn client_files(
        mut self,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        self.client = Some(Client {
            certificate: Source::File(certificate.into()),
            key: Source::File(key.into()),
        });
        self
    }

    /// Like [`client_files`](Self::client_files), but takes the PEM data directly.
    pub fn client_pem(mut self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        self.client = Some(Client {
            certificate: Source::Pem(Arc::from(certificate.as_ref())),
            key: Source::Pem(Arc::from(key.as_ref())),
        });
        self
    }

    /// Sets the name that each server certificate must match instead of the host. It is also sent as SNI.
    ///
    /// Use it when a cluster or sentinel announces IP addresses.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Pins the certificates in this PEM file, so that only servers with one of them and its private key are trusted.
    ///
    /// The certificate's issuer, names and validity dates are not checked.
    pub fn pin_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.pin = Some(Source::File(path.into()));
        self
    }

    /// Like [`pin_file`](Self::pin_file), but takes the PEM data directly.
    pub fn pin_pem(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.pin = Some(Source::Pem(Arc::from(pem.as_ref())));
        self
    }

    /// Uses your own [`rustls`](crate::rustls) configuration, which then determines which servers are trusted.
    ///
    /// Session resumption is disabled. The only setting that you can combine with this is
    /// [`server_name`](Self::server_name).
    pub fn rustls_config(mut self, configuration: impl Into<Arc<ClientConfig>>) -> Self {
        self.custom = Some(Custom::new(Arc::unwrap_or_clone(configuration.into())));
        self
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.custom.is_some()
            && (self.ca.is_some() || self.pin.is_some() || self.client.is_some())
        {
            Err("a rustls configuration replaces ca, pin, cert and key; remove them")
        } else if self.ca.is_some() && self.pin.is_some() {
            Err("ca and pin exclude each other; use one of them")
        } else if !self
            .server_name
            .as_deref()
            .is_none_or(Connector::can_verify)
        {
            Err("server_name must be a host name or an IP address, without a port")
        } else {
            Ok(())
        }
    }

    pub(crate) fn has_server_name(&self) -> bool {
        self.server_name.is_some()
    }

    fn has_files(&self) -> bool {
        let client = self.client.iter();
        let client = client.flat_map(|client| [&client.certificate, &client.key]);
        let mut sources = self.ca.iter().chain(&self.pin).chain(client);
        sources.any(|source| matches!(source, Source::File(_)))
    }
}

/// Shows file names, but never their contents.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("ca", &self.ca)
            .field("client", &self.client)
            .field("pin", &self.pin)
            .field("server_name", &self.server_name)
            .field("rustls_config", &self.custom.is_some())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_not_shown() {
        let tls = Tls::new()
            .ca_file("/etc/ca.pem")
            .client_pem("hunter2", "hunter2");
        let shown = format!("{tls:?}");
        assert!(shown.contains("/etc/ca.pem"), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
        assert!(!shown.contains(&format!("{:?}", b"hunter2")), "{shown}");
    }
}
