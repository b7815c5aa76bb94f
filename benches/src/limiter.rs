//! A proxy that limits a Redis server to a fixed number of commands per second.
//!
//! A small machine cannot saturate an ordinary server. Behind this proxy, a light load has the same effect: the
//! requests of all connections wait in one queue, and are served in order even if their callers have timed out.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lock_tests::Certificate;
use socket2::SockRef;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, crypto};

/// How much time the proxy makes up if its thread wakes late while requests are waiting. Without this, a busy machine
/// would lower the rate. Idle time is never made up.
const MAX_CATCH_UP: Duration = Duration::from_millis(20);

/// The number of commands that a script counts as. A release runs three: the script, its `GET` and its `DEL`.
///
/// If releases were as cheap as acquires, a surge of long calls would build up too small a backlog of them.
pub const SCRIPT_COST: u32 = 3;

/// A rate-limiting proxy on its own thread. Dropping it closes its connections and ends the thread.
#[derive(Debug)]
pub struct Limiter {
    url: String,
    paused_until: watch::Sender<Instant>,
    resets: watch::Sender<()>,
}

struct Request {
    bytes: Vec<u8>,
    /// Leads to the server, and is closed once the client has disconnected.
    connection: UnboundedSender<Vec<u8>>,
}

impl Request {
    /// The native releases of newer servers count as scripts, so that all libraries have the same capacity there too.
    fn cost(&self) -> u32 {
        // The command's name follows the lengths of the array and of the name.
        let name = self.bytes.split(|&byte| byte == b'\n').nth(2);
        match name.unwrap_or_default().trim_ascii_end() {
            b"EVAL" | b"EVALSHA" | b"DELEX" | b"DELIFEQ" => SCRIPT_COST,
            _ => 1,
        }
    }
}

impl Limiter {
    /// Starts a proxy in front of `server`. With a certificate, it terminates TLS.
    pub fn start(server: SocketAddr, per_second: u32, certificate: Option<&Certificate>) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("cannot listen");
        let address = listener.local_addr().expect("no address");
        listener
            .set_nonblocking(true)
            .expect("cannot configure the listener");
        let tls = certificate.map(acceptor);
        let scheme = if tls.is_some() { "rediss" } else { "redis" };
        let (paused_until, pauses) = watch::channel(Instant::now());
        let (resets, reset_requests) = watch::channel(());
        let interval = Duration::from_secs(1) / per_second;
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.expect("cannot start the runtime").block_on(async {
                let listener = TcpListener::from_std(listener).expect("cannot listen");
                let (queue, requests) = unbounded_channel();
                tokio::spawn(pace(requests, interval, pauses));
                accept(listener, server, tls, queue, reset_requests).await;
            });
        });
        Self {
            url: format!("{scheme}://{address}"),
            paused_until,
            resets,
        }
    }

    /// The URL for clients.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Passes no request for this time. The requests stay in the queue.
    pub fn pause(&self, time: Duration) {
        self.paused_until.send_replace(Instant::now() + time);
    }

    /// Resets all connections, and drops their queued requests. Clients can reconnect immediately.
    pub fn reset(&self) {
        self.resets.send_replace(());
    }
}

fn acceptor(certificate: &Certificate) -> TlsAcceptor {
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).expect("invalid key");
    let certificate = CertificateDer::from_pem_slice(certificate.pem.as_bytes());
    #[expect(
        deprecated,
        reason = "the `tls` feature of the library uses this provider"
    )]
    let provider = crypto::ring::default_provider();
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .expect("no TLS version is enabled")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.expect("invalid certificate")], key)
        .expect("the key does not match the certificate");
    TlsAcceptor::from(Arc::new(config))
}

/// Passes one command per interval to the server.
async fn pace(
    mut requests: UnboundedReceiver<Request>,
    interval: Duration,
    paused_until: watch::Receiver<Instant>,
) {
    let mut due = Instant::now();
    loop {
        let credit = if requests.is_empty() {
            Duration::ZERO
        } else {
            MAX_CATCH_UP
        };
        let Some(request) = requests.recv().await else {
            return;
        };
        if request.connection.is_closed() {
            continue;
        }
        let now = Instant::now();
        due = due.max(now.checked_sub(credit).unwrap_or(now));
        due = due.max(*paused_until.borrow());
        if due > now {
            sleep_until(due).await;
        }
        let cost = request.cost();
        if request.connection.send(request.bytes).is_ok() {
            due += interval * cost;
        }
    }
}

/// Serves clients until the [`Limiter`] is dropped.
async fn accept(
    listener: TcpListener,
    server: SocketAddr,
    tls: Option<TlsAcceptor>,
    queue: UnboundedSender<Request>,
    mut resets: watch::Receiver<()>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let (client, _) = accepted.expect("cannot accept a connection");
                connections.spawn(serve(client, server, tls.clone(), queue.clone()));
            }
            Some(_) = connections.join_next() => {}
            reset = resets.changed() => match reset {
                Ok(()) => connections.abort_all(),
                Err(_) => return,
            },
        }
    }
}

async fn serve(
    client: TcpStream,
    server: SocketAddr,
    tls: Option<TlsAcceptor>,
    queue: UnboundedSender<Request>,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    // Closing the socket then sends RST instead of FIN.
    SockRef::from(&client).set_linger(Some(Duration::ZERO))?;
    let server = TcpStream::connect(server).await?;
    server.set_nodelay(true)?;
    match tls {
        Some(tls) => relay(tls.accept(client).await?, server, queue).await,
        None => relay(client, server, queue).await,
    }
}

/// Returns when either side disconnects.
async fn relay(
    client: impl AsyncRead + AsyncWrite,
    mut server: TcpStream,
    queue: UnboundedSender<Request>,
) -> io::Result<()> {
    let (from_client, mut to_client) = tokio::io::split(client);
    let (mut from_server, mut to_server) = server.split();
    let (connection, mut passed) = unbounded_channel::<Vec<u8>>();
    let enqueue = async {
        let mut from_client = BufReader::new(from_client);
        while let Some(bytes) = read_request(&mut from_client).await {
            let connection = connection.clone();
            if queue.send(Request { bytes, connection }).is_err() {
                break;
            }
        }
    };
    let forward = async {
        while let Some(bytes) = passed.recv().await {
            to_server.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::select! {
        () = enqueue => Ok(()),
        result = forward => result,
        result = tokio::io::copy(&mut from_server, &mut to_client) => result.map(drop),
    }
}

/// Reads a RESP array of bulk strings, and returns it still encoded. Returns `None` for anything else.
async fn read_request(from: &mut (impl AsyncBufRead + Unpin)) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for _ in 0..read_length(from, '*', &mut bytes).await? {
        let length = read_length(from, '$', &mut bytes).await?;
        let start = bytes.len();
        bytes.resize(start + usize::try_from(length).ok()? + "\r\n".len(), 0);
        from.read_exact(&mut bytes[start..]).await.ok()?;
    }
    Some(bytes)
}

/// Appends a line such as `$5` to `bytes`, and returns its number.
async fn read_length(
    from: &mut (impl AsyncBufRead + Unpin),
    kind: char,
    bytes: &mut Vec<u8>,
) -> Option<u32> {
    let start = bytes.len();
    from.read_until(b'\n', bytes).await.ok()?;
    let line = str::from_utf8(&bytes[start..]).ok()?;
    line.strip_prefix(kind)?.strip_suffix("\r\n")?.parse().ok()
}
