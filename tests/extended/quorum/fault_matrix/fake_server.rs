//! A server that listens on the port of a node and is not Redis.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Response {
    /// The error page of a web server.
    Http,
    Binary,
    /// `+OK`, and then every request that arrived. So the password can come back as the answer to another command.
    Echo,
}

/// Answers on a thread until it is dropped.
#[derive(Debug)]
pub(crate) struct FakeServer {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl FakeServer {
    pub(crate) fn start(response: Response) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("no free loopback port");
        let address = listener.local_addr().expect("the listener has no address");
        let stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&stopped);
        let thread = std::thread::spawn(move || {
            for client in listener.incoming() {
                if stop.load(Ordering::SeqCst) {
                    return;
                }
                let client = client.expect("accept failed");
                std::thread::spawn(move || response.serve(client));
            }
        });
        Self {
            address,
            stopped,
            thread: Some(thread),
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // The thread checks `stopped` after its next connection. If the thread has ended, the connect fails.
        TcpStream::connect(self.address).ok();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

impl Response {
    /// Answers until the client disconnects. A web server closes the connection itself.
    fn serve(self, mut client: TcpStream) {
        let mut buffer = vec![0; 16 * 1024];
        let mut first = true;
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            let answer = match self {
                Self::Http => b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".to_vec(),
                Self::Binary => vec![0x00, 0x16, 0xff, 0x80, 0x0d, 0x0a],
                Self::Echo if first => [b"+OK\r\n", &buffer[..length]].concat(),
                Self::Echo => buffer[..length].to_vec(),
            };
            first = false;
            if client.write_all(&answer).is_err() || matches!(self, Self::Http) {
                return;
            }
        }
    }
}
