//! Builds of one service, with ordinary edits, start beside a replica of the first build.

use super::Project;
use lock_tests::Postgres;
use lock_tests::processes::Peer;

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

pub(super) async fn assert_edits_halt_the_rollout(project: &Project) {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE ledger ()");
    let start = async |prefix: &str, accepted: &str| {
        let mut command = project.command(Some("memory()"));
        command.env("DATABASE_URL", postgres.url());
        command.envs([("LOCK_PREFIX", prefix), ("LOCK_ACCEPT", accepted)]);
        let mut replica = Peer::start(command);
        (replica.line().await, replica)
    };
    let pay = async |replica: &mut Peer, id| {
        replica.write_line(id);
        replica.expect("paid").await;
    };
    let assert_start = async |prefix, accepted, expected| {
        let (line, _) = start(prefix, accepted).await;
        assert!(line.contains(expected), "{line}");
    };

    project.build(SERVICE);
    let (_, mut old) = start("shop:", "").await;
    pay(&mut old, "1").await;
    assert_start("shop:", "", "ready").await;
    assert_start("store:", "", "LOCK_ACCEPT=new-prefix").await;
    assert_start("", "no-prefix", "was `shop:`").await;
    assert_start("staging:", "new-prefix", "ready").await;

    let edited = SERVICE.replace("topup:", "credit:");
    let renamed = |source: &str| source.replace("top_up", "credit");
    for (source, expected) in [
        (edited.clone(), "was `topup:*` and is now `credit:*`"),
        (renamed(&edited), "`topup:*` is gone"),
        (renamed(SERVICE), "ready"),
        (
            edited.replace("ttl =", r#"name = "credit", ttl ="#),
            "ready",
        ),
        // After that removal, a rollback works, and an edit of the old function is still refused.
        (edited.replace("credit:", "wallet:"), "was `topup:*`"),
        (SERVICE.to_owned(), "ready"),
    ] {
        project.build(&source);
        assert_start("shop:", "", expected).await;
        pay(&mut old, "1").await;
    }
    assert_eq!(postgres.query("SELECT count(*) FROM ledger"), "1");
}
