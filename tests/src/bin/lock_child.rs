//! A process that uses locks on `LOCK_NODES`, for tests with several processes.

use lock_runtime::LockManager;
use lock_tests::Recorder;
use std::path::Path;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let nodes = std::env::var("LOCK_NODES").expect("LOCK_NODES lists the nodes");
    let builder = LockManager::builder()
        .prefix("")
        .node_timeout(Duration::from_secs(5));
    let locks = builder.nodes(&nodes).build().expect("LOCK_NODES is valid");
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["count", owner, rounds, record, counter] => {
            let rounds = rounds.parse().expect("a number of rounds");
            count(&locks, owner, rounds, Path::new(record), Path::new(counter)).await;
        }
        ["hold", key] => hold(&locks, key).await,
        ["all", ..] => hold_all(&locks, &arguments[1..]).await,
        ref other => panic!("unknown arguments: {other:?}"),
    }
}

/// Increments the number in the `counter` file `rounds` times. The read and the write are separate steps, so only the
/// lock prevents lost updates.
async fn count(locks: &LockManager, owner: &str, rounds: usize, record: &Path, counter: &Path) {
    let record = Recorder::open(record);
    for _ in 0..rounds {
        let lease = locks.lock("counter").ttl(TTL).wait_forever().acquire();
        let lease = lease.await.expect("the lock becomes free");
        {
            let _inside = record.enter("counter", owner);
            let seen: u64 = std::fs::read_to_string(counter)
                .expect("the counter can be read")
                .parse()
                .expect("the counter is a number");
            tokio::time::sleep(Duration::from_millis(1)).await;
            std::fs::write(counter, (seen + 1).to_string()).expect("the counter can be written");
        }
        lease.release().await.expect("the lock can be released");
    }
}

/// Acquires a lock, prints `held`, and releases the lock at the next line of input.
async fn hold(locks: &LockManager, key: &str) {
    let lease = locks.lock(key).ttl(TTL).wait(TTL).acquire();
    let lease = lease.await.expect("the lock is free");
    println!("held");
    let waiting = tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
    waiting.await.expect("standard input can be read");
    lease.release().await.expect("the lock can be released");
    println!("released");
}

/// Waits for a line of input, makes one attempt to lock all `keys`, and prints `held`, `busy` or `outage`. Keeps the
/// locks until the next line.
async fn hold_all(locks: &LockManager, keys: &[String]) {
    assert!(locks.ready().await);
    println!("ready");
    std::io::stdin().lines().next();
    let lease = locks.lock_all(keys).ttl(TTL).acquire().await;
    match &lease {
        Ok(_) => println!("held"),
        Err(error) if error.is_busy() => println!("busy"),
        Err(error) if error.is_outage() => println!("outage"),
        Err(error) => panic!("{error}"),
    }
    std::io::stdin().lines().next();
}
