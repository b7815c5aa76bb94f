//! A replica of this version with the `debits` of `program.rs`. Usage: `payer default|optional|unused DATABASE_URL TTL_SECONDS`.

use lock_runtime::distributed_lock;
use std::time::Duration;

struct Bank {
    pool: sqlx::PgPool,
    ttl: Duration,
}

/// Unlike the release's function, it borrows and has no nested `Result`.
macro_rules! debit {
    ($name:ident, $($redis:tt)*) => {
        #[distributed_lock(
            key = "account:{account}",
            once_per = "debit:{account}:{id}",
            name = "debit",
            ttl = bank.ttl,
            database = bank.pool,
            transaction = tx,
            $($redis)*
        )]
        async fn $name(bank: &Bank, account: i64, id: &i64) -> anyhow::Result<i64> {
            let read = sqlx::query_scalar("SELECT cents - 1 FROM accounts WHERE id = $1");
            let balance = read.bind(account).fetch_one(&mut *tx).await?;

            let write = sqlx::query("UPDATE accounts SET cents = $2 WHERE id = $1");
            write.bind(account).bind(balance).execute(tx).await?;
            Ok(balance)
        }
    };
}

debit!(default,);
debit!(optional, redis = optional);
debit!(unused, redis = unused);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = std::env::args().collect();
    let bank = Bank {
        pool: sqlx::PgPool::connect(&arguments[2]).await?,
        ttl: Duration::from_secs(arguments[3].parse()?),
    };

    for line in std::io::stdin().lines() {
        let line = line?;
        let (account, id) = line.split_once(' ').expect("two numbers");
        let (account, id) = (account.parse()?, id.parse()?);
        let paid = match &*arguments[1] {
            "unused" => unused(&bank, account, &id).await,
            "optional" => optional(&bank, account, &id).await,
            _ => default(&bank, account, &id).await,
        };
        match paid {
            Ok(balance) => println!("{balance}"),
            Err(_) => println!("failed"),
        }
    }
    Ok(())
}
