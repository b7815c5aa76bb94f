//! Makes a server seem far away. The proxy of the tests cannot do this, because its timer adds whole milliseconds.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// Returns a URL under which each answer of the server is late by this time. It works until the process ends.
pub fn delayed(server: SocketAddr, delay: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("cannot listen");
    let url = format!("redis://{}", listener.local_addr().expect("no address"));
    spawn(move || {
        for client in listener.incoming().flatten() {
            spawn(move || relay(client, server, delay));
        }
    });
    url
}

fn relay(mut client: TcpStream, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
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
