//! Builds of one package, with ordinary edits, start one after the other. Each that starts gets the retry of a payment.

use super::Project;
use lock_tests::Postgres;
use lock_tests::processes::Peer;
use std::process::Command;

/// Each line of input is a payment's id.
const SERVICE: &str = r#"
use lock_runtime::{LockManager, distributed_lock};

#[distributed_lock(once_per = "topup:{id}", ttl = "30s", database = db, transaction = tx)]
async fn top_up(db: &sqlx::PgPool, id: &str) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO ledger DEFAULT VALUES").execute(tx).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let _locks = LockManager::from_env()?;
    let _ = guide::refund;
    let db = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    if let Err(error) = lock_runtime::transaction::create_table(&db).await {
        println!("{error}");
        return Ok(());
    }
    println!("ready");
    for id in std::io::stdin().lines() {
        top_up(&db, &id?).await?;
        println!("paid");
    }
    Ok(())
}
"#;

const LIBRARY: &str = r#"
#[lock_runtime::distributed_lock(once_per = "refund:{id}", database = db, transaction = _tx)]
pub async fn refund(db: sqlx::PgPool, id: u8) -> anyhow::Result<()> {
    Ok(())
}
"#;

/// A second binary, which has the library's functions but not those of `main.rs`.
const MIGRATE: &str = r#"
#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let _locks = lock_runtime::LockManager::from_env()?;
    let _ = guide::refund;
    let db = sqlx::PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    Ok(lock_runtime::transaction::create_table(&db).await?)
}
"#;

struct Site(Postgres);

impl Site {
    fn command(&self, binary: &str, variables: &[(&str, &str)]) -> Command {
        let mut command = Project::binary(binary, Some("memory()"));
        command.env("DATABASE_URL", self.0.url());
        command.env("LOCK_PREFIX", "shop:");
        command.envs(variables.iter().copied());
        command
    }

    fn migrate(&self, variables: &[(&str, &str)]) {
        let output = self.command("migrate", variables).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    async fn assert_refused(&self, variables: &[(&str, &str)], part: &str) {
        let line = Peer::start(self.command("guide", variables)).line().await;
        assert!(line.contains(part), "{line}");
    }

    /// Starts the service, and sends it the same payment as always. `payments` have then been made in all.
    async fn assert_starts(&self, variables: &[(&str, &str)], payments: &str) {
        let mut replica = Peer::start(self.command("guide", variables));
        replica.expect("ready").await;
        replica.write_line("1");
        replica.expect("paid").await;
        assert_eq!(self.0.query("SELECT count(*) FROM ledger"), payments);
    }
}

pub(super) async fn assert_edits_halt_the_rollout(project: &Project) {
    let site = Site(Postgres::start());
    site.0.query("CREATE TABLE ledger ()");
    project.write("src/lib.rs", LIBRARY);
    project.write("src/bin/migrate.rs", MIGRATE);

    project.build(SERVICE);
    site.assert_starts(&[], "1").await;
    site.migrate(&[]);
    let store = [("LOCK_PREFIX", "store:"), ("LOCK_ACCEPT", "")];
    site.migrate(&store);
    site.assert_refused(&store, "LOCK_ACCEPT=new-prefix").await;
    site.assert_refused(&[("LOCK_PREFIX", "")], "prefix `shop:`")
        .await;

    // The library gains a function, while the function of `main.rs` is renamed with its key.
    let payout = LIBRARY.replace("refund", "payout");
    project.write("src/lib.rs", &format!("{LIBRARY}{payout}"));
    project.build(
        &SERVICE
            .replace("topup:", "credit:")
            .replace("top_up", "credit"),
    );
    site.migrate(&[]);
    site.assert_refused(&[], "has lost the key `topup:*`").await;

    // A function may be renamed and get a `name`, but one find-and-replace must not change that name and the key.
    let named = SERVICE.replace("ttl =", r#"name = "topup", ttl ="#);
    project.build(&named.replace("top_up", "credit"));
    site.assert_starts(&[], "1").await;
    project.build(&named.replace("topup", "wallet"));
    site.assert_refused(&[], "LOCK_RETIRED_KEYS=topup:_").await;
    site.assert_starts(&[("LOCK_RETIRED_KEYS", "topup:_")], "2")
        .await;

    // The rollback finds the first payment again.
    project.build(&named);
    site.assert_starts(&[], "2").await;
    let staging = [("LOCK_PREFIX", "staging:"), ("LOCK_ACCEPT", "new-prefix")];
    site.assert_starts(&staging, "3").await;

    project.remove("src/lib.rs");
    project.remove("src/bin/migrate.rs");
}
