//! Clients of two libraries increment counters in one file. Each reads the file, waits a moment, and writes all
//! counters back. If two clients did this at the same time, an increment would be lost.

use crate::deploy::interop::client::{KEY, Library};
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, eventually};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Much longer than one increment takes. Short enough to wait until a key that pottery leaves has expired.
const TTL: Duration = Duration::from_secs(20);

const CLIENTS_OF_EACH_LIBRARY: usize = 2;

/// Increments of all clients together.
const INCREMENTS: u64 = 250;

/// A file with one counter for each client, separated by spaces. The clients stop when a second file exists, whose name
/// ends with `.enough`.
#[derive(Clone, Debug)]
struct Counters(PathBuf);

impl Counters {
    fn read(&self) -> Vec<u64> {
        let text = std::fs::read_to_string(&self.0).expect("the file can be read");
        let counter = |word: &str| word.parse().expect("only one client writes at a time");
        text.split(' ').map(counter).collect()
    }

    fn write(&self, counters: &[u64]) {
        let words: Vec<_> = counters.iter().map(u64::to_string).collect();
        std::fs::write(&self.0, words.join(" ")).expect("the file can be written");
    }

    fn stop_file(&self) -> PathBuf {
        PathBuf::from(format!("{}.enough", self.0.display()))
    }
}

/// Increments one counter until the stop file exists. Returns the number of increments.
async fn count(locks: LockManager, file: Counters, index: usize, min_share: u64) -> u64 {
    let mut increments = 0;
    while !file.stop_file().exists() {
        let request = locks.lock(KEY).ttl(TTL).wait_forever();
        let increment = request.run(|_| async {
            let mut counters = file.read();
            tokio::time::sleep(Duration::from_millis(1)).await;
            counters[index] += 1;
            file.write(&counters);
            if counters.iter().sum::<u64>() >= INCREMENTS
                && counters.iter().all(|&counter| counter >= min_share)
            {
                std::fs::write(file.stop_file(), "").expect("the file can be written");
            }
        });
        increment.await.expect("the lock is free in the end");
        increments += 1;
        tokio::time::sleep(Duration::from_micros(fastrand::u64(..4_000))).await;
    }
    increments
}

/// Two clients of each library use one lock until every client had it at least `min_share` times.
pub(crate) async fn assert_no_increment_is_lost(library: Library, min_share: u64) {
    let fleet = Fleet::start(library.nodes());
    let directory = TempDir::new().expect("a temporary directory");
    let file = Counters(directory.path().join("counters"));
    file.write(&[0; 2 * CLIENTS_OF_EACH_LIBRARY]);

    let mut clients = Vec::new();
    let mut managers = Vec::new();
    for _ in 0..CLIENTS_OF_EACH_LIBRARY {
        clients.push(library.start(&fleet).await);
        managers.push(fleet.patient_manager().await);
    }
    let started = Instant::now();
    for (index, client) in clients.iter_mut().enumerate() {
        client.start_counting(TTL, &file.0, CLIENTS_OF_EACH_LIBRARY + index);
    }
    let tasks: Vec<_> = managers
        .into_iter()
        .enumerate()
        .map(|(index, locks)| tokio::spawn(count(locks, file.clone(), index, min_share)))
        .collect();
    let mut increments = Vec::new();
    for task in tasks {
        increments.push(task.await.expect("no panic"));
    }
    for client in &mut clients {
        increments.push(client.increments().await);
    }
    let elapsed = started.elapsed();
    eprintln!("lock-runtime, then {library:?}: {increments:?} in {elapsed:.1?}");
    assert_eq!(file.read(), increments, "an increment was lost");
    for client in clients {
        client.end().await;
    }
    if library.may_leave_keys() {
        // The tokens of pottery are UUIDs, which contain hyphens.
        eventually(DEADLINE, "no token of lock-runtime is left", || {
            let mut tokens = fleet.values(KEY).into_iter().flatten();
            tokens.all(|token| token.contains('-'))
        })
        .await;
    } else {
        fleet.assert_no_keys("*").await;
    }
}
