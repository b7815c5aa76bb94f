//! Replicas of the last release and of this version, with and without `redis = unused`, pay from the same accounts.
//! Each payment reads a balance and then writes it, so any overlap would lose a cent.

mod together {
    use crate::released::released;
    use crate::transactions::*;
    use futures_util::future::join_all;
    use lock_tests::processes::{Peer, example};
    use lock_tests::{DEADLINE, Fleet};
    use std::collections::BTreeSet;
    use std::process::Command;
    use std::time::Instant;

    struct Bank {
        fleet: Fleet,
        postgres: Postgres,
        db: PgPool,
        replicas: Vec<Peer>,
        /// The balances that the payments from account 7 have returned.
        balances: BTreeSet<i64>,
        last_id: usize,
    }

    /// Makes one call, and returns its balance unless it has failed.
    async fn call(replica: &mut Peer, account: i64, id: usize) -> Option<i64> {
        replica.write_line(&format!("{account} {id}"));
        replica.line().await.parse().ok()
    }

    async fn pay(replica: &mut Peer, id: usize) -> i64 {
        let deadline = Instant::now() + 2 * DEADLINE;
        loop {
            match call(replica, 7, id).await {
                Some(balance) => return balance,
                None => assert!(Instant::now() < deadline, "{id} is not paid"),
            }
        }
    }

    impl Bank {
        async fn start() -> Self {
            let (postgres, db) = start().await;
            postgres.query("CREATE TABLE accounts (id bigint, cents bigint)");
            postgres.query("INSERT INTO accounts VALUES (7, 1000), (8, 1000)");
            let mut bank = Self {
                fleet: Fleet::start(1),
                postgres,
                db,
                replicas: Vec::new(),
                balances: BTreeSet::new(),
                last_id: 0,
            };
            for kind in ["release", "optional", "unused", "unused", "default"] {
                bank.replicas.push(bank.replica(kind, 4));
            }
            bank
        }

        /// The release always has a `ttl` of four seconds.
        fn replica(&self, kind: &str, ttl: u8) -> Peer {
            self.replica_on(&self.fleet.lock_nodes(), kind, ttl)
        }

        fn replica_on(&self, nodes: &str, kind: &str, ttl: u8) -> Peer {
            let url = self.postgres.url();
            let mut command = example("payer");
            command.args([kind, &url, &ttl.to_string()]);
            if kind == "release" {
                command = Command::new(released("examples/results"));
                command.args(["debits", &url]);
            }
            command
                .env("LOCK_NODES", nodes)
                .env("LOCK_ACCEPT", "no-prefix");
            Peer::start(command)
        }

        /// All replicas make different payments at the same time, and then all get the same payment at the same time.
        async fn round(&mut self) {
            let ids = self.last_id + 1..=self.last_id + self.replicas.len();
            let calls = self.replicas.iter_mut().zip(ids.clone());
            let first = join_all(calls.map(|(replica, id)| pay(replica, id))).await;

            self.last_id = ids.end() + 1;
            for (id, first) in ids
                .zip(first.into_iter().map(Some))
                .chain([(self.last_id, None)])
            {
                let all = join_all(self.replicas.iter_mut().map(|it| pay(it, id))).await;
                let balance = first.unwrap_or(all[0]);
                assert!(all.iter().all(|it| *it == balance), "{balance}: {all:?}");
                assert!(
                    self.balances.insert(balance),
                    "{balance} was returned twice"
                );
            }
        }

        /// Starts the next payment, which waits at its write until the returned transaction ends.
        async fn halfway(&self, replica: &mut Peer, account: i64) -> sqlx::PgTransaction<'static> {
            let mut gate = self.db.begin().await.unwrap();
            let close = sqlx::raw_sql("LOCK accounts IN SHARE MODE");
            close.execute(&mut *gate).await.unwrap();
            replica.write_line(&format!("{account} {}", self.last_id + 1));
            until(&self.postgres, WAITING, "1").await;
            gate
        }

        fn assert_exact(&self) {
            let balance = 1000 - i64::try_from(self.last_id).unwrap();
            assert_eq!(self.balances, (balance..1000).collect());
            let stored = self
                .postgres
                .query("SELECT cents FROM accounts WHERE id = 7");
            assert_eq!(stored, balance.to_string());

            // Neither version changes the rows with which the other checks its keys.
            let live = "SELECT count(DISTINCT split_part(encode(key, 'escape'), ' ', 1)), bool_and(owner = 'outline live') \
                        FROM lock_claims_v1 WHERE position('lock-runtime:outline:' IN key) = 1";
            assert_eq!(self.postgres.query(live), "2|t");
        }
    }

    #[tokio::test]
    async fn the_books_are_exact_through_duplicates_and_outages() {
        let mut bank = Bank::start().await;
        for round in 0..9 {
            match round {
                3 => {
                    bank.fleet.servers()[0].kill();
                    let mut default = bank.replicas.pop().unwrap();
                    assert_eq!(call(&mut default, 7, bank.last_id + 1).await, None);
                }
                6 => {
                    let mut victim = bank.replica("unused", 4);
                    let _gate = bank.halfway(&mut victim, 7).await;
                    bank.postgres.crash();
                    victim.expect("failed").await;
                }
                _ => {}
            }
            bank.round().await;
        }
        bank.assert_exact();
    }

    #[tokio::test]
    async fn the_books_are_exact_if_a_replica_is_killed_or_frozen() {
        let mut bank = Bank::start().await;
        for kind in ["unused", "release"] {
            let mut killed = bank.replica(kind, 4);
            let gate = bank.halfway(&mut killed, 7).await;
            killed.kill();
            gate.rollback().await.unwrap();
            bank.round().await;
        }

        let mut frozen = bank.replica("unused", 2);
        let gate = bank.halfway(&mut frozen, 7).await;
        frozen.pause();
        gate.rollback().await.unwrap();
        bank.round().await;
        frozen.resume();
        frozen.expect("failed").await;
        bank.assert_exact();
    }

    #[tokio::test]
    async fn the_books_are_exact_in_a_rollout_from_memory_to_none() {
        let mut bank = Bank::start().await;
        bank.replicas = vec![
            bank.replica_on("memory()", "release", 4),
            bank.replica_on("none", "default", 4),
            bank.replica_on("none", "optional", 4),
            bank.replica_on("none", "unused", 4),
        ];
        for _ in 0..3 {
            bank.round().await;
        }

        let mut killed = bank.replica_on("none", "default", 4);
        let gate = bank.halfway(&mut killed, 7).await;
        killed.kill();
        gate.rollback().await.unwrap();
        bank.round().await;
        bank.assert_exact();
    }

    /// A call that waited for the killed replica's `ttl` would fail after its `wait` of five seconds.
    #[tokio::test]
    async fn after_a_kill_a_call_without_redis_waits_for_no_ttl() {
        let mut bank = Bank::start().await;
        for (kind, balance) in [("unused", 999), ("default", 998)] {
            let mut killed = bank.replica(kind, 60);
            let gate = bank.halfway(&mut killed, 8).await;
            killed.kill();
            gate.rollback().await.unwrap();

            bank.last_id += 1;
            let retry = call(&mut bank.replicas[2], 8, bank.last_id).await;
            assert_eq!(retry, Some(balance), "{kind}");
        }
        assert_eq!(bank.fleet.nodes_with("account:8"), 1);
    }

    #[tokio::test]
    async fn both_versions_replay_each_others_decline_in_a_newtype() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Reply(Result<(), String>);

        #[lock_runtime::distributed_lock(once_per = "decline:{id}", ttl = "30s", database = db, transaction = tx)]
        async fn decline(db: &PgPool, id: &str) -> Result<Reply, Error> {
            book(tx, "account", id).await?;
            Ok(Reply(Err("new".to_owned())))
        }

        let (postgres, db) = start().await;
        let new = async |id| {
            alone()
                .scope(decline(&db, id))
                .await
                .unwrap()
                .0
                .unwrap_err()
        };
        let old = async |id| {
            let mut command = Command::new(released("examples/results"));
            command.args(["decline", &postgres.url(), id, "old"]);
            command
                .env("LOCK_NODES", "memory()")
                .env("LOCK_ACCEPT", "no-prefix");
            Peer::start(command).line().await
        };

        assert_eq!([old("a").await, new("a").await], ["old"; 2]);
        assert_eq!([new("b").await, old("b").await], ["new"; 2]);
        assert_eq!(rows(&postgres), "0");
    }
}
