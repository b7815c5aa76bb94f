//! The last release and this version pay from the same accounts.

mod together {
    use crate::released::released;
    use crate::transactions::*;
    use lock_runtime::distributed_lock;
    use lock_tests::processes::Peer;
    use lock_tests::{DEADLINE, Fleet, eventually_async};
    use std::process::Command;

    struct Bank {
        pool: PgPool,
    }

    impl Bank {
        /// The `debit` of `program.rs`, with a borrow and without a nested `Result`.
        #[distributed_lock(key = "account:{account}", once_per = "debit:{account}:{id}", database = self.pool, transaction = tx)]
        async fn debit(&self, account: i64, id: &i64) -> anyhow::Result<i64> {
            let read = sqlx::query_scalar("SELECT cents - 1 FROM accounts WHERE id = $1");
            let balance = read.bind(account).fetch_one(&mut *tx).await?;

            let write = sqlx::query("UPDATE accounts SET cents = $2 WHERE id = $1");
            write.bind(account).bind(balance).execute(tx).await?;
            Ok(balance)
        }
    }

    async fn old_debit(old: &mut Peer, id: i64) -> i64 {
        for _ in 0..10 {
            old.write_line(&format!("7 {id}"));
            if let Ok(balance) = old.line().await.parse() {
                return balance;
            }
        }
        panic!("the release cannot pay {id}");
    }

    #[tokio::test]
    async fn both_versions_pay_from_one_account_and_replay_each_other() {
        let (fleet, (postgres, pool)) = (Fleet::start(1), start().await);
        postgres.query("CREATE TABLE accounts AS SELECT 7::bigint AS id, 100::bigint AS cents");
        let (locks, bank) = (fleet.patient_manager().await, Bank { pool });
        let mut command = Command::new(released("examples/results"));
        command.env("LOCK_NODES", fleet.lock_nodes());
        command.args(["debits", &postgres.url()]);
        let mut old = Peer::start(command);
        let new = async |id| {
            let debit = || locks.scope(bank.debit(7, &id));
            eventually_async(DEADLINE, "this version pays", debit).await
        };

        for round in 0..20 {
            if round == 10 {
                fleet.servers()[0].kill();
            }
            let (even, odd) = (2 * round, 2 * round + 1);
            let first = tokio::join!(old_debit(&mut old, even), new(odd));
            let retries = tokio::join!(new(even), old_debit(&mut old, odd));
            assert_eq!(first, retries);
        }
        assert_eq!(postgres.query("SELECT cents FROM accounts"), "60");
    }
}
