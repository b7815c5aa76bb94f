//! Many managers try to get the same lock at the same moment, and exactly one of them gets it.
//!
//! With a plain quorum, the votes can be split so that no manager gets the lock. These tests run until that happened.

use lock_runtime::{LockManager, LockManagerBuilder};
use lock_tests::{Fleet, effort};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Barrier;
use tokio::task::JoinSet;

const NODES: usize = 5;

const MIN_ROUNDS: usize = 150;

/// The limit if no votes are split.
const MAX_ROUNDS: usize = 10_000;

async fn one_manager_wins_each_round(contenders: usize) {
    let fleet = Fleet::start(NODES);
    let managers: Vec<_> = (0..contenders)
        .map(|contender| {
            // Each manager writes to another node first. Otherwise, the votes would hardly ever be split.
            let mut urls = fleet.urls();
            urls.rotate_left(contender % NODES);
            // On a busy machine, a slow response must not count as an outage.
            let builder = LockManager::builder()
                .prefix("")
                .node_timeout(Duration::from_secs(5));
            let builder = urls.into_iter().fold(builder, LockManagerBuilder::node);
            builder.build().expect("the settings are valid")
        })
        .collect();
    for manager in &managers {
        lock_tests::ready(manager).await;
    }
    let splits = || -> u64 {
        let stats = managers.iter().map(LockManager::stats);
        stats.map(|stats| stats.split_votes).sum()
    };
    let min_rounds = MIN_ROUNDS * effort();
    // On a busy machine, three managers seldom try at the same moment.
    let is_needed = |round: &usize| *round < min_rounds || splits() == 0;
    for round in (0..MAX_ROUNDS).take_while(is_needed) {
        let start = Arc::new(Barrier::new(contenders));
        let mut attempts = JoinSet::new();
        for manager in &managers {
            let manager = manager.clone();
            let start = Arc::clone(&start);
            attempts.spawn(async move {
                let request = manager
                    .lock(format!("tick:{round}"))
                    .ttl(Duration::from_mins(1));
                start.wait().await;
                request.acquire().await
            });
        }
        let mut winners = Vec::new();
        for outcome in attempts.join_all().await {
            match outcome {
                Ok(lease) => winners.push(lease),
                Err(error) => assert!(error.is_busy(), "round {round}: {error}"),
            }
        }
        assert_eq!(winners.len(), 1, "winners in round {round}");
    }
    eprintln!("{} votes were split", splits());
    fleet.assert_no_key_without_ttl();
    fleet.assert_no_keys("*").await;
    assert!(
        splits() > 0,
        "no votes were split, so the test proves nothing"
    );
}

mod crowded {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn three_contenders() {
        super::one_manager_wins_each_round(3).await;
    }
}

mod heavy {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ten_contenders() {
        super::one_manager_wins_each_round(10).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn fifty_contenders() {
        super::one_manager_wins_each_round(50).await;
    }
}
