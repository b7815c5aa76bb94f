//! Makes a server seem far away. The proxy of the tests cannot do this, because its timer adds whole milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::sync_channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use socket2::Socket;

/// Returns a URL under which each answer of the server is late by this time. It works until the process ends.
pub fn delayed(server: SocketAddr, delay: Duration) -> String {
    let connect = move || {
        let server = TcpStream::connect(server)?;
        server.set_nodelay(true)?;
        Ok(server.into())
    };
    format!("redis://{}", listen(connect, delay))
}

/// The same for the socket of a PostgreSQL server of the tests.
pub fn delayed_postgres(socket: PathBuf, delay: Duration) -> String {
    let connect = move || Ok(UnixStream::connect(&socket)?.into());
    format!("postgres://tests@{}/postgres", listen(connect, delay))
}

fn listen(
    connect: impl Fn() -> io::Result<Socket> + Send + 'static,
    delay: Duration,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("cannot listen");
    let address = listener.local_addr().expect("no address");
    spawn(move || {
        for client in listener.incoming().flatten() {
            let server = connect();
            spawn(move || relay(client, server?, delay));
        }
    });
    address
}

fn relay(mut client: TcpStream, mut server: Socket, delay: Duration) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut from_client, mut to_server) = (client.try_clone()?, server.try_clone()?);
    spawn(move || {
        let _ = io::copy(&mut from_client, &mut to_server);
        to_server.shutdown(Shutdown::Write)
    });
    let (sender, answers) = sync_channel(1024);
    spawn(move || {
        let mut buffer = [0; 1 << 14];
        while let Ok(count @ 1..) = server.read(&mut buffer)
            && sender
                .send((Instant::now(), buffer[..count].to_vec()))
                .is_ok()
        {}
    });
    for (arrived, bytes) in answers {
        sleep(delay.saturating_sub(arrived.elapsed()));
        client.write_all(&bytes)?;
    }
    client.shutdown(Shutdown::Both)
}
