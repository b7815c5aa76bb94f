//! A web service that sells products. Each sale is one transaction, under the lock of its product.
//!
//! Run it with `cargo run --example payments --features payments`. It needs no Redis and no database server.
//!
//! To start from it, copy this folder into a new project. Its `README.md` lists the crates that it needs.

mod http;
mod lock_only;
mod metrics;
mod shop;
mod store;

use std::error::Error;
use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use lexopt::prelude::*;
use lock_runtime::{LockManager, ShutdownReport};
use tokio::net::TcpListener;
use tokio::time::timeout;

use http::AppState;
use shop::Shop;
use store::Database;

const HELP: &str = "\
A web service that sells product 9921. Start several on one database. Each sale is one transaction.

Usage: payments [OPTIONS]
       LOCK_NODES=redis://…,redis://… LOCK_PREFIX=shop: payments [OPTIONS]

  --listen ADDRESS  the address, with port 0 for any free port [default: 127.0.0.1:8081]
  --stock N         the stock in a new database [default: 50]

  --database PATH   the SQLite file, created if missing [default: payments.db]
  --lock-only       no transaction, to test the lock alone
  --help            show this text

POST /v1/checkout {\"product_id\": 9921, \"user_id\": 7}
  - 200: sold
  - 400: the Idempotency-Key is invalid
  - 404: no such product
  - 409: sold out
  - 422: this user has sent the Idempotency-Key with another order
  - 429: the lock is busy, try again after the time in Retry-After
  - 500: the sale may be complete or not, so retry with the same Idempotency-Key
  - 503: the database is not available, and nothing was sold. With --lock-only, the same for the lock servers.

With the header Idempotency-Key, a retry within a year, or 24 hours with --lock-only, gets the first answer, and nothing
more is sold.

GET /v1/products/9921 returns {\"stock\": 49, \"sold\": 1}
GET /ready returns 200 if more than half of the lock servers answer, else 503

GET /live returns 200
GET /metrics returns metrics of locks and requests, for Prometheus

Environment variables:
  - DATABASE_URL=postgres://… selects a PostgreSQL server, unless --database is given.
  - LOCK_NODES=redis://… lists the Redis servers for the locks. Without them, sales wait for each other in the database.
  - LOCK_PREFIX, LOCK_ACCEPT, LOCK_HOLDER, LOCK_NODE_TIMEOUT_MS, LOCK_MAX_TTL: see LockManager::from_env.

Standard output has one line, 'listening on 127.0.0.1:8081'. On SIGTERM or Ctrl-C, the service stops listening,
finishes its open requests, and releases its locks. It stops within 23 seconds.
";

/// How long open requests get after `SIGTERM`. It is longer than `wait`, so that queued checkouts still get their lock.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(9);

/// How long running checkouts get after that. Both times must fit into the pod's `terminationGracePeriodSeconds`.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// The time limit for closing the database connections, so that an unresponsive database cannot keep the process alive.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> ExitCode {
    let options = match Options::parse(lexopt::Parser::from_env()) {
        Ok(Some(options)) => options,
        Ok(None) => {
            let _ = io::stdout().write_all(HELP.as_bytes());
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            let _ = write!(io::stderr(), "{error}\n\n{HELP}");
            return 2.into();
        }
    };
    // Log to standard error, because standard output is reserved for the listening address.
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal())
        .init();
    match serve(options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(options: Options) -> Result<(), Box<dyn Error>> {
    let Options {
        listen,
        stock,
        database,
        is_lock_only,
    } = options;
    let prometheus = metrics::install()?;
    tokio::spawn(metrics::run_upkeep(prometheus.clone()));
    let locks = if std::env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        tracing::warn!(
            "LOCK_NODES is not set: several processes wait for each other in the database, and --lock-only does not exclude them"
        );
        LockManager::in_memory()
    };
    let pool = store::open(database, stock)
        .await
        .map_err(|error| format!("the database cannot be used: {error}"))?;
    let listener = TcpListener::bind(listen)
        .await
        .map_err(|error| format!("cannot listen on {listen}: {error}"))?;

    let shop = Arc::new(Shop { locks, pool });
    let state = AppState {
        shop: Arc::clone(&shop),
        is_lock_only,
    };
    let server = axum::serve(listener, http::routes(state, prometheus));
    let run_server = async |stop| {
        writeln!(io::stdout(), "listening on {}", server.local_addr()?)?;
        server.with_graceful_shutdown(stop).await
    };
    let ShutdownReport { stopped, .. } = shop
        .locks
        .serve(run_server)
        .drain_timeout(DRAIN_TIMEOUT)
        .grace_period(GRACE_PERIOD)
        .await?;
    if stopped > 0 {
        tracing::error!("{stopped} checkouts were stopped before they ended");
    }
    if timeout(CLOSE_TIMEOUT, shop.pool.close()).await.is_err() {
        tracing::warn!("the database did not answer before the process stopped");
    }
    Ok(())
}

/// The settings from the command line and the environment.
struct Options {
    listen: SocketAddr,
    stock: u32,
    database: Database,
    is_lock_only: bool,
}

impl Options {
    fn parse(mut parser: lexopt::Parser) -> Result<Option<Self>, lexopt::Error> {
        let mut listen = SocketAddr::from(([127, 0, 0, 1], 8081));
        let mut stock = 50;
        let mut file = None;
        let mut is_lock_only = false;
        while let Some(argument) = parser.next()? {
            match argument {
                Long("listen") => listen = parser.value()?.parse()?,
                Long("stock") => stock = parser.value()?.parse()?,
                Long("database") => file = Some(parser.value()?.into()),
                Long("lock-only") => is_lock_only = true,
                Long("help") => return Ok(None),
                other => return Err(other.unexpected()),
            }
        }
        let database = match (file, std::env::var("DATABASE_URL")) {
            (Some(file), _) => Database::File(file),
            (None, Err(std::env::VarError::NotPresent)) => Database::File("payments.db".into()),
            (None, Ok(url))
                if url.starts_with("postgres://") || url.starts_with("postgresql://") =>
            {
                Database::Postgres(url)
            }
            // The message does not contain the URL, because the URL may contain a password.
            (None, _) => return Err("DATABASE_URL must start with postgres://".into()),
        };
        Ok(Some(Self {
            listen,
            stock,
            database,
            is_lock_only,
        }))
    }
}
