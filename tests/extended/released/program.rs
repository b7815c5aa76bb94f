//! Stores and clears results. `scripts/released` compiles this file with the library of the last release.
//!
//! Usage: `results pay KEY CENTS RECEIPT`, `results clear KEY`, `results all KEY...`, `results job DATABASE_URL KEY`,
//! `results debits DATABASE_URL`, or `results decline DATABASE_URL ID REASON`.

use lock_runtime::{LockError, LockManager, distributed_lock};
use std::time::Duration;

const MINUTE: Duration = Duration::from_mins(1);

/// Only the attribute prevents a lost update. `payer.rs` has the same function in this version's form.
#[distributed_lock(key = "account:{account}", once_per = "debit:{account}:{id}", redis = optional, database = db, transaction = tx)]
async fn debit(db: sqlx::PgPool, account: i64, id: i64) -> anyhow::Result<Result<i64, ()>> {
    let read = sqlx::query_scalar("SELECT cents - 1 FROM accounts WHERE id = $1");
    let balance = read.bind(account).fetch_one(&mut *tx).await?;

    let write = sqlx::query("UPDATE accounts SET cents = $2 WHERE id = $1");
    write.bind(account).bind(balance).execute(tx).await?;
    Ok(Ok(balance))
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Reply(Result<(), String>);

/// `payments.rs` has the same function.
#[distributed_lock(once_per = "decline:{id}", ignore = [reason], ttl = "30s", database = db, transaction = _tx)]
async fn decline(db: sqlx::PgPool, id: &str, reason: &str) -> anyhow::Result<Reply> {
    Ok(Reply(Err(reason.to_owned())))
}

/// Makes one payment for each line `ACCOUNT ID`, and prints its balance or `failed`.
async fn debit_each_line(url: &str) {
    let db = sqlx::PgPool::connect(url).await.expect("a database");
    for line in std::io::stdin().lines() {
        let line = line.expect("a line");
        let (account, id) = line.split_once(' ').expect("two numbers");
        let [account, id] = [account, id].map(|it| it.parse().expect("a number"));
        match debit(db.clone(), account, id).await {
            Ok(balance) => println!("{}", balance.expect("it never declines")),
            Err(_) => println!("failed"),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let locks = LockManager::from_env().expect("LOCK_NODES is valid");
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [action, key, cents, receipt] if action == "pay" => {
            let cents: u64 = cents.parse().expect("a number");
            let request = serde_json::json!({"currency": "EUR", "cents": cents});
            let receipt = receipt.clone();
            let lock = locks.lock(key).ttl(MINUTE).wait(MINUTE);
            let lock = lock.remember(60 * MINUTE).request(&request);
            match lock.run(|_| async { Ok::<_, ()>(receipt) }).await {
                Ok(paid) => println!("{}", paid.expect("the body succeeds").value),
                Err(LockError::Conflict { .. }) => println!("conflict"),
                Err(error) => panic!("{error}"),
            }
        }
        [action, key] if action == "clear" => {
            locks.clear_result(key).await.expect("the lock is free");
        }
        [action, url, key] if action == "job" => {
            let db = sqlx::PgPool::connect(url).await.expect("a database");
            let job = locks
                .lock(key)
                .ttl(MINUTE)
                .cron("0 0 29 2 *")
                .catch_up(Duration::MAX);
            let ran = job
                .transaction(db)
                .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }));
            match ran.await {
                Ok(_) => println!("runs"),
                Err(LockError::AlreadyDone { .. }) => println!("skips"),
                Err(error) => panic!("{error}"),
            }
        }
        [action, url] if action == "debits" => locks.scope(debit_each_line(url)).await,
        [action, url, id, reason] if action == "decline" => {
            let db = sqlx::PgPool::connect(url).await.expect("a database");
            let reply = locks.scope(decline(db, id, reason)).await;
            println!("{}", reply.expect("a reply").0.expect_err("a decline"));
        }
        [action, keys @ ..] if action == "all" => {
            assert!(locks.ready().await);
            println!("ready");
            std::io::stdin().lines().next();
            let lease = locks.lock_all(keys).ttl(MINUTE).acquire().await;
            match &lease {
                Ok(_) => println!("held"),
                Err(error) if error.is_busy() => println!("busy"),
                Err(error) => panic!("{error}"),
            }
            std::io::stdin().lines().next();
        }
        _ => panic!("wrong arguments: {arguments:?}"),
    }
    locks.shutdown(MINUTE).await;
}
