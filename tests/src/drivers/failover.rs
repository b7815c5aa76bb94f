//! A pool's open connections go silent, as in a failover, and clients give up before any timeout of the library.

use super::{Driver, TTL, insert_then};
use crate::{DEADLINE, Postgres, eventually_async};
use futures_util::future::try_join_all;
use lock_runtime::LockManager;
use lock_runtime::transaction::{Database, DatabaseError, Session, create_table};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

/// One connection each for a statement of a body, the start of a call, and the probe of an unreachable pool.
const POOL_SIZE: u32 = 3;

/// How long a client waits. It is enough for the manager to consider the pool unreachable.
const PATIENCE: Duration = Duration::from_millis(400);

/// Longer than a driver waits before it closes the connection of a cancelled statement.
const CLEANUP_TIME: Duration = Duration::from_secs(11);

/// A relay in front of the server's socket.
struct Network {
    url: String,
    failovers: watch::Sender<()>,
    _directory: TempDir,
}

impl Network {
    fn start(postgres: &Postgres) -> Self {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let address = directory.path().join(".s.PGSQL.5432");
        let listener = UnixListener::bind(address).expect("the folder is writable");
        let server = postgres.socket();
        let server_folder = server.parent().expect("the socket has a folder");
        let url = postgres.url().replace(
            &*server_folder.to_string_lossy(),
            &directory.path().to_string_lossy(),
        );

        let failovers = watch::Sender::new(());
        let events = failovers.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = UnixStream::connect(&server).await.expect("it runs");
                tokio::spawn(relay(client, server, events.subscribe()));
            }
        });
        Self {
            url,
            failovers,
            _directory: directory,
        }
    }

    /// Ends the open connections on the server, without telling their clients. New connections work.
    fn fail_over(&self) {
        self.failovers.send_replace(());
    }
}

async fn relay(mut client: UnixStream, mut server: UnixStream, mut failover: watch::Receiver<()>) {
    tokio::select! {
        biased;
        _ = failover.changed() => drop(server),
        _ = copy_bidirectional(&mut client, &mut server) => return,
    }
    std::future::pending::<()>().await;
}

/// Checks out all of the pool's connections at once, and tests them.
async fn use_each_connection(pool: &impl Database) -> Result<(), DatabaseError> {
    let sessions = try_join_all((0..POOL_SIZE).map(|_| pool.connect())).await?;
    for mut session in sessions {
        session.query("SELECT ''::bytea", &[]).await?;
    }
    Ok(())
}

/// Repeats a client's request until it succeeds. The client gives up on each attempt long before the library would.
async fn retry<E: ToString, F: Future<Output = Result<(), E>>>(
    what: &str,
    request: impl Fn() -> F,
) {
    eventually_async(2 * DEADLINE, what, || async {
        match timeout(5 * PATIENCE, request()).await {
            Ok(response) => response.map_err(|error| error.to_string()),
            Err(elapsed) => Err(elapsed.to_string()),
        }
    })
    .await;
}

/// Runs the test on the pool that `pool` creates from a URL and a number of connections.
pub async fn check_recovery<D: Driver>(pool: impl AsyncFnOnce(&str, u32) -> D::Pool) {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger (rows_before bigint)");
    let network = Arc::new(Network::start(&postgres));
    let pool = pool(&network.url, POOL_SIZE).await;
    create_table(&pool).await.expect("the table is created");
    use_each_connection(&pool).await.expect("they respond");

    let locks = LockManager::in_memory();
    let lock = |key| locks.lock(key).ttl(TTL).wait(TTL).redis_is_optional();
    let pay = || insert_then::<D>(lock("account"), &pool, "SELECT 1");

    let (started, has_started) = oneshot::channel();
    let during_body = Arc::clone(&network);
    let interrupted = lock("interrupted").transaction(&pool).run(move |tx, _| {
        during_body.fail_over();
        started.send(()).expect("the test waits");
        D::execute(tx, "SELECT 1".to_owned())
    });
    tokio::select! {
        ended = interrupted => panic!("the server has responded: {ended:?}"),
        _ = has_started => {}
    }
    for _ in 1..POOL_SIZE {
        drop(timeout(PATIENCE, pay()).await);
    }

    // Skipping the drivers' timeouts only makes the test shorter.
    tokio::time::pause();
    sleep(CLEANUP_TIME).await;
    tokio::time::resume();

    retry("payments succeed again", pay).await;
    retry("the pool has its full size", || use_each_connection(&pool)).await;
}

/// A pool must neither hand out a silent connection again, nor lose its slot.
pub async fn silent_connections_are_replaced_although_clients_give_up<D: Driver>() {
    check_recovery::<D>(async |url, connections| D::pool(url, connections).await).await;
}
