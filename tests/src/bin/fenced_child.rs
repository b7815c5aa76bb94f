//! A process that takes locks with fencing tokens on `LOCK_NODES`. Tests pause it, kill it, or set its clock.

use lock_runtime::{Lease, LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Recorder};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The lines that the test writes to standard input.
type Commands = UnboundedReceiver<String>;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let nodes = std::env::var("LOCK_NODES").expect("LOCK_NODES lists the nodes");
    let builder = LockManager::builder()
        .prefix("")
        .node_timeout(Duration::from_secs(1));
    let builder = builder.nodes(&nodes);
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["pay", way, record, owner, ttl] => {
            let locks = builder.build().expect("LOCK_NODES is valid");
            let pay = Payment {
                record: Recorder::open(record),
                owner: owner.to_owned(),
                commands: read_commands(),
            };
            let paid = match way {
                "attribute" => by_attribute(&locks, millis(ttl), pay).await,
                "request" => by_request(&locks, millis(ttl), pay).await,
                other => panic!("neither `attribute` nor `request`: {other:?}"),
            };
            match paid {
                Ok(()) => println!("paid"),
                Err(error) => {
                    eprintln!("{error}");
                    println!("not paid");
                }
            }
        }
        ["take", max_ttl, fence_ttl, clock] => {
            let max_ttl = millis(max_ttl);
            let builder = builder.max_ttl(max_ttl).fence_ttl(millis(fence_ttl));
            let locks = builder.wall_clock(wall_clock(clock)).build();
            execute_commands(&locks.expect("LOCK_NODES is valid"), max_ttl / 2).await;
        }
        ref other => panic!("unknown arguments: {other:?}"),
    }
}

fn millis(text: &str) -> Duration {
    Duration::from_millis(text.parse().expect("a number of milliseconds"))
}

/// Forwards standard input to a channel. A dedicated thread reads it, so that a line written while this process was
/// paused is available as soon as it resumes.
fn read_commands() -> Commands {
    let (lines, commands) = unbounded_channel();
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lines().map_while(Result::ok);
        input.try_for_each(|line| lines.send(line)).ok();
    });
    commands
}

struct Payment {
    record: Recorder,
    owner: String,
    commands: Commands,
}

impl Payment {
    /// Prints a store update with the fencing token, and waits for the test to send `go on`.
    async fn pay(mut self, lease: &Lease) {
        let inside = self.record.enter("payment", &self.owner);
        inside.step("sent");
        println!(
            "UPDATE {} {}",
            lease.fence().expect("it is fenced"),
            self.owner
        );
        // Yield, or the steps before and after a pause of this process could run in the same poll.
        tokio::task::yield_now().await;
        let command = self.commands.recv().await;
        inside.step("went on");
        assert_eq!(command.as_deref(), Some("go on"));
    }
}

#[distributed_lock(key = "payment", ttl = ttl, wait = DEADLINE, fenced = true, lease = lease, manager = locks)]
async fn by_attribute(
    locks: &LockManager,
    ttl: Duration,
    payment: Payment,
) -> Result<(), LockError> {
    payment.pay(lease).await;
    Ok(())
}

async fn by_request(locks: &LockManager, ttl: Duration, payment: Payment) -> Result<(), LockError> {
    let request = locks.lock("payment").ttl(ttl).wait(DEADLINE).fenced(true);
    request
        .run(|lease| async move { payment.pay(&lease).await })
        .await
}

/// Executes the commands of the test:
///
/// - `take` acquires the lock and prints the fencing token. `release` releases it.
/// - `take once` acquires the lock without renewal, prints the fencing token, and waits until the lease expires.
/// - `look` prints whether this process still holds the lock from `take`.
/// - `time` prints the Unix time in seconds.
async fn execute_commands(locks: &LockManager, ttl: Duration) {
    let mut commands = read_commands();
    let mut held = None;
    while let Some(command) = commands.recv().await {
        match command.as_str() {
            "take" => {
                let request = locks.lock("account").ttl(ttl).wait(DEADLINE).fenced(true);
                let lease = request.acquire().await.expect("the lock becomes free");
                println!("{}", lease.fence().expect("it is fenced"));
                held = Some(lease);
            }
            "take once" => {
                let request = locks.lock("account").ttl(ttl).wait(DEADLINE).fenced(true);
                let lease = request.extend(false).acquire().await;
                let lease = lease.expect("the lock becomes free");
                println!("{}", lease.fence().expect("it is fenced"));
                lease.lost().await;
                println!("lost");
            }
            "release" => {
                let lease = held.take().expect("the lock is held");
                lease.release().await.expect("the lock can be released");
                println!("released");
            }
            "look" => {
                let held = held.as_ref().is_some_and(|lease| !lease.is_lost());
                println!("{}", if held { "held" } else { "not held" });
            }
            "time" => {
                let since = SystemTime::now().duration_since(UNIX_EPOCH);
                let since = since.map(|since| since.as_secs().cast_signed());
                let seconds =
                    since.unwrap_or_else(|until| -until.duration().as_secs().cast_signed());
                println!("{seconds}");
            }
            other => panic!("unknown command: {other:?}"),
        }
    }
}

/// Builds a skewed clock. The argument is an offset in milliseconds, or `back` for a clock that goes back by another
/// minute after each reading.
fn wall_clock(text: &str) -> impl Fn() -> SystemTime + Send + Sync + 'static {
    let reads = Arc::new(AtomicU64::new(0));
    let text = text.to_owned();
    move || {
        let now = SystemTime::now();
        if text == "back" {
            let reads = reads.fetch_add(1, Ordering::SeqCst);
            return now
                - Duration::from_mins(1)
                    * u32::try_from(reads).expect("the number of reads is small");
        }
        let ahead: i64 = text.parse().expect("milliseconds");
        let offset = Duration::from_millis(ahead.unsigned_abs());
        if ahead < 0 {
            now - offset
        } else {
            now + offset
        }
    }
}
