//! Three processes sell tickets from one SQLite file. One of them is killed, and the clients retry.
//!
//! Run it with `cargo run --example crash --features sqlite`, and then again with `-- --without-attribute`.
//! The payment is in `seller.rs`. This file plays the clients.

mod books;
mod process;
mod seller;

use std::io::{Write, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use lexopt::Arg::Long;
use process::Process;
use seller::Pause;

const HELP: &str = "\
Three processes sell tickets from one SQLite file. One is killed halfway through a payment, and the clients retry.
The exit status is 0 if the books are right, 1 if they are wrong, and 2 after an error.

Usage: crash [OPTIONS]

  --without-attribute  each payment is an ordinary transaction
  --help               show this text
";

const ORDERS: i64 = 7;
const TIME_LIMIT: Duration = Duration::from_secs(55);

#[tokio::main]
async fn main() -> ExitCode {
    run().await.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

async fn run() -> Result<ExitCode> {
    let mut has_attribute = true;
    let mut sells_from = None;
    let mut arguments = lexopt::Parser::from_env();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("without-attribute") => has_attribute = false,
            // This program starts itself three times with this flag.
            Long("sell-from") => sells_from = Some(PathBuf::from(arguments.value()?)),
            Long("help") => {
                write!(stdout(), "{HELP}")?;
                return Ok(ExitCode::SUCCESS);
            }
            other => anyhow::bail!("{}: try --help", other.unexpected()),
        }
    }
    if let Some(file) = sells_from {
        // The processes do not share a Redis server. With `once_per`, the database provides mutual exclusion.
        lock_runtime::install(lock_runtime::LockManager::in_memory())?;
        seller::serve(books::open(&file).await?, has_attribute).await?;
        return Ok(ExitCode::SUCCESS);
    }

    let folder = tempfile::TempDir::with_prefix("lock-crash-")?;
    let file = folder.path().join("shop.db");
    let db = books::create(&file).await?;
    let sales = tokio::time::timeout(TIME_LIMIT, sell(&file, has_attribute)).await;
    sales.context("the sellers are too slow")??;
    let is_right = books::check(&db, ORDERS).await?;
    db.close().await;
    let hint = if has_attribute {
        "The attribute is in examples/crash/seller.rs. Now compare this with --without-attribute."
    } else {
        "A transaction has undone the half payment. But it cannot tell a retry from a new order."
    };
    writeln!(stdout(), "{hint}")?;
    Ok(ExitCode::from(u8::from(!is_right)))
}

async fn sell(file: &Path, has_attribute: bool) -> Result<()> {
    let start = |name| Process::start(name, file, has_attribute);
    let (mut a, mut b, mut c) = (start("A")?, start("B")?, start("C")?);

    writeln!(stdout(), "\nThree clients order a ticket at the same time.")?;
    tokio::try_join!(a.order(1), b.order(2), c.order(3))?;

    writeln!(stdout(), "\nB crashes in the middle of its work.")?;
    b.order_until(4, Pause::BeforeAnswer).await?;
    b.order_until(5, Pause::Halfway).await?;
    b.kill().await?;
    writeln!(
        stdout(),
        "  the charge of order 5 was not committed, so it is undone"
    )?;
    a.order(6).await?;

    writeln!(stdout(), "\nClients 4 and 5 got no answer, so they retry.")?;
    tokio::try_join!(a.order(4), c.order(5))?;

    writeln!(
        stdout(),
        "\nClient 7 is impatient, and sends its order twice."
    )?;
    tokio::try_join!(a.order(ORDERS), c.order(ORDERS))?;

    tokio::try_join!(a.stop(), c.stop())?;
    Ok(())
}
