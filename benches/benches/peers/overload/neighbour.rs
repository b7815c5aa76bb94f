//! Another application that keeps 160 ms of work queued on the same servers.

use std::net::SocketAddr;

use lock_tests::{Fleet, RedisServer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const CLIENTS: usize = 20;
/// Blocks the server for 8 ms like a slow command, but takes no CPU time from the service replicas.
const SLOW_COMMAND: &[u8] = b"DEBUG SLEEP 0.008\r\n";

/// Starts servers that accept the slow command.
pub(super) async fn start_servers(count: usize) -> Fleet {
    let fleet = Fleet::of((0..count).map(|_| {
        let options = RedisServer::options().everything_permitted();
        options.argument("--enable-debug-command", "local")
    }));
    fleet.bootstrap().await;
    fleet
}

/// Keeps the servers busy until `work` completes.
pub(super) async fn during<T>(fleet: &Fleet, work: impl Future<Output = T>) -> T {
    let mut clients = JoinSet::new();
    for server in fleet.servers() {
        for _ in 0..CLIENTS {
            clients.spawn(repeat_slow_command(server.address()));
        }
    }
    tokio::select! {
        output = work => output,
        result = clients.join_next() => panic!("the other application stopped: {result:?}"),
    }
}

async fn repeat_slow_command(server: SocketAddr) -> std::io::Result<()> {
    let mut stream = TcpStream::connect(server).await?;
    let mut response = [0; 5];
    loop {
        stream.write_all(SLOW_COMMAND).await?;
        stream.read_exact(&mut response).await?;
        assert_eq!(&response, b"+OK\r\n", "the server rejected DEBUG SLEEP");
    }
}
