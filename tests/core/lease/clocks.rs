//! Wrong and changing wall clocks.
//!
//! They do not change how long a lock is held, and fencing tokens still grow. A server with a wrong clock counts as one
//! faulty node.

use lock_runtime::{Lease, LockManager};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Disk, Fleet, WallClock, eventually, eventually_async, ready};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const TTL: Duration = Duration::from_secs(4);

const DAY: i64 = 24 * 3600;
const YEAR: i64 = 365 * DAY;

/// Differences from the right time, in seconds. Some times are before 1970, and some are too late for a fencing token.
const OFFSETS: [i64; 8] = [
    DAY,
    -DAY,
    30 * YEAR,
    -30 * YEAR,
    300 * YEAR,
    -60 * YEAR,
    1,
    0,
];

/// The key under which the servers store the last fencing token of `account`.
const FENCE: &str = "{account}:fence";

/// A process that acquires and releases the lock `account` on request.
struct Client(Peer);

impl Client {
    /// `clock` is the offset of the application's clock in milliseconds. `back` is a clock that goes back whenever it
    /// is read.
    fn command(fleet: &Fleet, max_ttl: Duration, fence_ttl: Duration, clock: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fenced_child"));
        command.env("LOCK_NODES", fleet.lock_nodes());
        let [max_ttl, fence_ttl] = [max_ttl, fence_ttl].map(|time| time.as_millis().to_string());
        command.args(["take", &max_ttl, &fence_ttl, clock]);
        command
    }

    fn start(fleet: &Fleet, fence_ttl: Duration, clock: &str) -> Self {
        Self(Peer::start(Self::command(fleet, MAX_TTL, fence_ttl, clock)))
    }

    /// The operating system's clock of this process is `clock`.
    fn start_with_wall_clock(fleet: &Fleet, clock: &WallClock) -> Self {
        let fence_ttl = Duration::from_secs(DAY.unsigned_abs());
        let mut command = Self::command(fleet, TTL * 2, fence_ttl, "0");
        clock.apply_to(&mut command);
        Self(Peer::start(command))
    }

    /// Returns the fencing token.
    async fn acquire(&mut self) -> u64 {
        self.0.write_line("take");
        self.token().await
    }

    async fn token(&mut self) -> u64 {
        self.0.line().await.parse().expect("not a fencing token")
    }

    async fn release(&mut self) {
        self.0.write_line("release");
        self.0.expect("released").await;
    }

    /// Changes the wall clock, and checks that the process sees the new time.
    async fn set_wall_clock(&mut self, clock: &WallClock, offset: i64) {
        clock.set(offset);
        self.0.write_line("time");
        let time: i64 = self.0.line().await.parse().expect("not a time");
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let difference = time - now.as_secs().cast_signed() - offset;
        assert!(
            difference.abs() < 60,
            "the process does not see the offset of {offset} s: its time is {time}"
        );
    }
}

#[tokio::test]
async fn a_lock_is_held_while_the_wall_clock_of_its_process_changes() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let rival = fleet.manager();
    ready(&rival).await;
    let clock = WallClock::new();
    let mut holder = Client::start_with_wall_clock(&fleet, &clock);
    holder.acquire().await;
    for offset in OFFSETS {
        holder.set_wall_clock(&clock, offset).await;
        let changed = Instant::now();
        eventually(DEADLINE, "a renewal was due", || {
            assert!(
                fleet.nodes_with("account") >= 2,
                "the lock is lost after an offset of {offset} s"
            );
            changed.elapsed() > TTL / 2
        })
        .await;
        let acquired = rival.lock("account").ttl(TTL).acquire().await;
        assert!(acquired.is_err_and(|error| error.is_busy()), "{offset}");
        holder.0.write_line("look");
        holder.0.expect("held").await;
    }
    let released = Instant::now();
    holder.release().await;
    let request = rival.lock("account").ttl(TTL).wait(DEADLINE);
    drop(request.acquire().await.expect("acquire failed"));
    assert!(
        released.elapsed() < TTL / 2,
        "the lock expired instead of being released"
    );
    fleet.assert_no_keys("account").await;
}

/// A client with the right time and a client with a wrong time acquire the lock in turn.
#[tokio::test]
async fn tokens_grow_while_the_wall_clock_of_a_process_changes() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.manager();
    ready(&locks).await;
    let clock = WallClock::new();
    let mut client = Client::start_with_wall_clock(&fleet, &clock);
    let mut last = 0;
    for offset in OFFSETS {
        client.set_wall_clock(&clock, offset).await;
        let token = client.acquire().await;
        assert!(token > last, "{offset}: {token} after {last}");
        client.set_wall_clock(&clock, -offset).await;
        client.release().await;
        last = acquire_token(&locks, "account").await;
        assert!(last > token, "{offset}: {last} after {token}");
    }
}

async fn acquire_token(locks: &LockManager, key: &str) -> u64 {
    let request = locks.lock(key).ttl(TTL).wait(DEADLINE).fenced(true);
    let lease = request.acquire().await.expect("acquire failed");
    let token = lease.fence().expect("it is fenced");
    lease.release().await.expect("release failed");
    token
}

/// An application can pass its own clock. An extreme time must not use up all tokens.
#[tokio::test]
async fn tokens_grow_with_any_clock_of_the_application() {
    const SECONDS: [i64; 12] = [
        0,
        1,
        -1,
        i64::MAX / 2_000_000_000,
        i64::MIN / 2_000_000_000,
        YEAR,
        1_000 * YEAR,
        -1_000 * YEAR,
        292_000_000 * YEAR,
        -292_000_000 * YEAR,
        60 * YEAR,
        0,
    ];
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let seconds = Arc::new(AtomicI64::new(0));
    let current = Arc::clone(&seconds);
    let clock = move || {
        let seconds = current.load(Ordering::SeqCst);
        let distance = Duration::from_secs(seconds.unsigned_abs());
        let time = if seconds < 0 {
            UNIX_EPOCH.checked_sub(distance)
        } else {
            UNIX_EPOCH.checked_add(distance)
        };
        time.expect("this system cannot represent the time")
    };
    let in_memory = LockManager::builder().node(lock_runtime::memory());
    for builder in [fleet.builder(), in_memory] {
        let new_manager = || builder.clone().wall_clock(clock.clone()).build().unwrap();
        let locks = new_manager();
        let mut last = 0;
        for time in SECONDS {
            seconds.store(time, Ordering::SeqCst);
            // A new manager has not seen any token.
            for locks in [&locks, &new_manager()] {
                let token = acquire_token(locks, "k").await;
                assert!(token > last, "{time}: {token} after {last}");
                assert!(
                    token <= 1 << 53,
                    "{time}: a double cannot represent {token} exactly"
                );
                last = token;
            }
        }
    }
}

/// A server expires locks by its own wall clock. If that clock jumps forward, its locks expire at once. If it jumps
/// back, they stay too long. The test changes the expiry directly, because Redis with jemalloc does not start under
/// libfaketime.
#[tokio::test]
async fn one_of_three_servers_may_have_a_wrong_clock() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let (locks, rival) = (fleet.manager(), fleet.manager());
    ready(&locks).await;
    ready(&rival).await;
    let request = |locks: &LockManager| locks.lock("k").ttl(TTL);
    let is_busy = async || {
        let acquired = request(&rival).acquire().await;
        acquired.is_err_and(|error| error.is_busy())
    };
    for wrong in fleet.servers() {
        let lease = request(&locks).wait(DEADLINE).acquire().await;
        let lease = lease.expect("acquire failed");
        extend_on_all_nodes(&fleet, &lease).await;
        assert!(wrong.command::<bool>(&["PEXPIREAT", "k", "1"]));
        for _ in 0..20 {
            assert!(is_busy().await);
        }
        extend_on_all_nodes(&fleet, &lease).await;
        assert!(wrong.command::<bool>(&["PEXPIRE", "k", "86400000"]));
        assert!(is_busy().await);
        lease.release().await.expect("release failed");
        fleet.assert_no_keys("k").await;

        // This lock is never released, and it does not expire on the wrong server.
        let leaked = request(&locks).ttl(TTL / 2).extend(false).wait(DEADLINE);
        let leaked = leaked.acquire().await.expect("acquire failed");
        extend_on_all_nodes(&fleet, &leaked).await;
        assert!(wrong.command::<bool>(&["PEXPIRE", "k", "86400000"]));
        std::mem::forget(leaked);
        let next = request(&rival).wait(DEADLINE).acquire().await;
        let next = next.expect("the lock did not expire on the other servers");
        assert!(wrong.exists("k"));
        next.release().await.expect("release failed");
        wrong.flush();
    }
}

/// Compares the owners, because a late request of a refused call can have the key on one node for a moment.
async fn extend_on_all_nodes(fleet: &Fleet, lease: &Lease) {
    eventually_async(DEADLINE, "every node has the lock", || async {
        lease.extend().await.expect("extend failed");
        let owners = fleet.values("k");
        owners
            .iter()
            .all(|owner| owner.is_some() && *owner == owners[0])
    })
    .await;
}

/// Short, because restarted servers do not vote for this time.
const MAX_TTL: Duration = Duration::from_secs(2);

/// The shortest `fence_ttl` that is allowed.
const SHORT_FENCE_TTL: Duration = MAX_TTL;

/// Longer than the test takes.
const LONG_FENCE_TTL: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug)]
enum End {
    Released,
    Expired,
    Killed,
    /// Released, and then two nodes restart without data.
    NodesLost,
}

/// Call this while the lock is held. A node that had no vote yet gets the token with a renewal.
async fn wait_until_all_nodes_have(fleet: &Fleet, token: u64) {
    eventually(DEADLINE, "every node has the token", || {
        let values = fleet.values(FENCE);
        if values.iter().all(|value| *value == Some(token.to_string())) {
            Ok(())
        } else {
            Err(format!("{values:?}, not {token}"))
        }
    })
    .await;
}

async fn restart_two_nodes_without_data(fleet: &Fleet, first: usize) {
    for node in [first % 5, (first + 1) % 5] {
        fleet.servers()[node].restart(Disk::Lose).await;
    }
    eventually(DEADLINE, "every node votes again", || {
        fleet.nodes_with(lock_tests::fleet::MARKER) == 5
    })
    .await;
}

#[tokio::test]
async fn tokens_grow_with_different_clocks_and_however_a_lock_ends() {
    const CLOCKS: [&str; 5] = ["-180000", "300000", "0", "-61000", "back"];
    const ENDS: [End; 5] = [
        End::Released,
        End::Expired,
        End::Killed,
        End::Released,
        End::NodesLost,
    ];
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let start = |clock| Client::start(&fleet, LONG_FENCE_TTL, clock);
    let mut clients = CLOCKS.map(start);
    let (mut last, mut last_holder) = (0, String::from("nothing"));
    for round in 0..3 {
        for (index, end) in ENDS.into_iter().enumerate() {
            // Each round combines the clocks with other ends.
            let chosen = (index + round) % CLOCKS.len();
            let (client, clock) = (&mut clients[chosen], CLOCKS[chosen]);
            let token = if matches!(end, End::Expired) {
                client.0.write_line("take once");
                client.token().await
            } else {
                client.acquire().await
            };
            let holder = format!("clock {clock} ({end:?})");
            assert!(
                token > last,
                "round {round}: {token} for {holder} after {last} for {last_holder}"
            );
            (last, last_holder) = (token, holder);
            match end {
                End::Released => client.release().await,
                End::Expired => client.0.expect("lost").await,
                End::Killed => {
                    client.0.kill();
                    *client = start(clock);
                }
                End::NodesLost => {
                    wait_until_all_nodes_have(&fleet, token).await;
                    client.release().await;
                    restart_two_nodes_without_data(&fleet, round * 2).await;
                }
            }
        }
    }
    assert!(
        i64::try_from(last).is_ok(),
        "{last} does not fit a database column of 64 bits"
    );
}

/// `fence_ttl` starts when the lock is released.
#[tokio::test]
async fn tokens_grow_if_a_lock_is_held_for_longer_than_fence_ttl() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let mut ahead = Client::start(&fleet, SHORT_FENCE_TTL, "300000");
    let mut behind = Client::start(&fleet, SHORT_FENCE_TTL, "-180000");
    let first = ahead.acquire().await;
    let acquired = Instant::now();
    eventually(DEADLINE, "the lock is held for twice fence_ttl", || {
        assert!(fleet.nodes_with("account") >= 3, "the lock is lost");
        acquired.elapsed() > SHORT_FENCE_TTL * 2
    })
    .await;
    ahead.release().await;
    let second = behind.acquire().await;
    assert!(second > first, "{second} after {first}");
    behind.release().await;
}

/// After `fence_ttl`, the servers no longer know the last token. A client then uses its clock and the last token that
/// it has seen.
#[tokio::test]
async fn tokens_grow_after_the_servers_deleted_the_last_one() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    // The second clock is right when it is read first, and later some minutes behind.
    let mut clients = ["0", "back"].map(|clock| Client::start(&fleet, SHORT_FENCE_TTL, clock));
    let mut last = 0;
    for index in [0, 1, 1, 1] {
        let client = &mut clients[index];
        let token = client.acquire().await;
        assert!(token > last, "client {index}: {token} after {last}");
        last = token;
        client.release().await;
        eventually(DEADLINE, "the token is deleted", || {
            fleet.nodes_with(FENCE) == 0
        })
        .await;
    }
}
