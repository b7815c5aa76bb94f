//! Distinguishes twemproxy from a TLS port. Both close the connection during the handshake without responding.

use std::mem;
use std::pin::pin;

use futures_util::future::{Either, select};
use redis::Value;
use tokio::time::timeout;

use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::redis::config::ServerConfig;
use crate::node::redis::connection::{Address, Connection, NameLookup, Transport};

/// Opens a test connection, and returns an "unsupported proxy" error if the peer responds to `PING` but disconnects at
/// `HELLO`.
pub(super) async fn detect_twemproxy(
    config: &ServerConfig,
    address: &Address,
    lookup: &mut NameLookup,
) -> Option<ConnectError> {
    let limit = config.connect_timeout();
    // This connection must not change which address the next attempt uses.
    let dialer = mem::take(&mut lookup.dialer);
    let transport = Transport::connect(address, config.tls.as_ref(), lookup, limit).await;
    lookup.dialer = dialer;
    let (connection, driver) = Connection::new(
        transport.ok()?,
        config.timeouts(config.connect_timeout()),
        |_, _| {},
    );
    let asking = pin!(async {
        let pong = connection
            .send(&redis::cmd("PING"))
            .await
            .and_then(Value::extract_error);
        if pong.is_err_and(|error| error.code() != Some("NOAUTH")) {
            return false;
        }
        let hello = connection.send(redis::cmd("HELLO").arg(3));
        hello
            .await
            .is_err_and(|error| error.is_connection_dropped())
    });
    let closes_at_hello = timeout(limit, async {
        match select(asking, driver).await {
            Either::Left((closes, _)) => closes,
            Either::Right((_, asking)) => asking.await,
        }
    });
    closes_at_hello.await.ok()?.then(|| {
        DownCause::UnsupportedProxy.because(
            "it answers PING, but closes the connection at HELLO, as twemproxy (nutcracker) does; \
             such a proxy is not supported, so name the servers behind it",
        )
    })
}
