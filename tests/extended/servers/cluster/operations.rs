//! Everything that works on a single server also works on a cluster, with the same number of commands.

use super::{TTL, assert_refused};
use lock_runtime::admin::{Finding, FindingKind, LockStatus, ServerState};
use lock_runtime::{ConfigError, LockError, LockManager};
use lock_tests::server::Options;
use lock_tests::{Cluster, DEADLINE, RedisServer, eventually, ready};
use std::assert_matches;
use std::collections::BTreeMap;

/// Keys with and without a valid hash tag, and with unusual characters.
const UNUSUAL_KEYS: [&str; 22] = [
    "order:1",
    "{shop}order:1",
    "shop:{eu}order:1",
    "{a}{b}",
    "a{b",
    "a}b",
    "{}",
    "{}x",
    "x{}{y}",
    "}{",
    "{",
    "}",
    "{{a}}",
    "{a}b}",
    "ключ",
    "{ключ}",
    "with space",
    "tab\tand\nline",
    "*",
    "a:fence",
    "a:released",
    "%2F\\",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_are_acquired_renewed_and_released_on_every_server() {
    let cluster = Cluster::start().await;
    let (locks, rival) = (cluster.manager().await, cluster.manager().await);
    for key in cluster.key_on_each("k") {
        let mut last = 0;
        for fenced in [true, false, true] {
            let request = |locks: &LockManager| locks.lock(&*key).ttl(TTL).fenced(fenced);
            let lease = request(&locks).acquire().await.expect("free");
            let owner = cluster.owner_of(&key);
            assert!(owner.exists(&key), "{key} is on another server");
            let busy = request(&rival).acquire().await.expect_err("held");
            assert!(busy.is_busy(), "{busy}");
            lease.extend().await.expect("held");
            if fenced {
                let fence = lease.fence().expect("it is fenced");
                assert!(fence > last, "{fence} after {last}");
                last = fence;
                assert!(owner.exists(&format!("{{{key}}}:fence")));
            }
            lease.release().await.expect("held");
            assert!(!owner.exists(&key));
        }
    }
    cluster.assert_no_keys("k?").await;
}

#[tokio::test]
async fn jobs_with_unusual_keys_keep_their_runs_and_can_be_paused() {
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    // `a` and `{a}` share their record and their runs, so each key gets a later tick.
    for (tick, key) in (1..).zip(UNUSUAL_KEYS) {
        let job = |tick| locks.lock(key).ttl(TTL).tick(tick).run(async |_| ());
        job(tick).await.expect("free");
        lock_tests::eventually_async(DEADLINE, "the run is written", || async {
            let runs = locks.inspect(key).await.expect("a valid key").runs;
            runs.iter().any(|run| run.tick == Some(tick))
        })
        .await;
        locks.pause(key, DEADLINE * 100).await.expect("a majority");
        assert_matches!(
            job(tick + 1).await,
            Err(LockError::Busy {
                is_paused: true,
                ..
            }),
            "{key}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusual_keys_have_fencing_tokens_and_wake_waiting_calls() {
    let cluster = Cluster::start().await;
    let (holder, waiter) = (cluster.manager().await, cluster.manager().await);
    for key in UNUSUAL_KEYS {
        let mut last = 0;
        for _ in 0..2 {
            let request =
                |locks: &LockManager| locks.lock(key).ttl(TTL).wait(DEADLINE).fenced(true);
            let held = request(&holder).acquire().await;
            let held = held.unwrap_or_else(|error| panic!("{key}: {error}"));
            assert!(cluster.owner_of(key).exists(key));
            let waiting = tokio::spawn(request(&waiter).acquire());
            // Some of these keys have no mark of the waiting call, so this looks at the connection.
            eventually(DEADLINE, "the call waits", || {
                cluster.owner_of(key).tracks_keys()
            })
            .await;
            let fence = held.fence().expect("it is fenced");
            held.release().await.expect("held");
            let next = waiting.await.expect("no panic").expect("released");
            let next_fence = next.fence().expect("it is fenced");
            assert!(last < fence && fence < next_fence, "{key}");
            last = next_fence;
            next.release().await.expect("held");
            cluster.assert_no_waiters().await;
        }
    }
    let fences = cluster.running().flat_map(|server| server.keys("*"));
    for key in fences {
        assert!(key.contains(":fence"), "{key} was not removed");
        let server = cluster.owner_of(&key);
        assert!(server.pttl(&key) > 0, "{key} does not expire");
    }
}

/// A server tracks a key for a client from that client's watch until it has sent the notification. Clients handle that
/// notification as they do on a single server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_process_watches_the_key_on_its_shard() {
    let cluster = Cluster::start().await;
    let (holder, waiter) = (cluster.manager().await, cluster.manager().await);
    for round in 0..30 {
        let key = format!("k{round}");
        let held = holder.lock(&*key).ttl(TTL).acquire().await.expect("free");
        let waiting = tokio::spawn(waiter.lock(&*key).ttl(TTL).wait(DEADLINE).acquire());
        let owner = cluster.owner_of(&key);
        eventually(DEADLINE, "the call waits on the owner of the key", || {
            owner.exists(&format!("{{{key}}}:lock-waits"))
        })
        .await;
        eventually(DEADLINE, "the owner tracks the key", || {
            tracked_keys(owner) == Some(1)
        })
        .await;
        held.release().await.expect("held");
        let lease = waiting.await.expect("no panic").expect("released");
        lease.release().await.expect("held");
        assert_eq!(tracked_keys(owner), Some(0), "{key}");
        cluster.assert_no_waiters().await;
    }
}

fn tracked_keys(server: &RedisServer) -> Option<u64> {
    let stats: redis::InfoDict = server.command(&["INFO", "stats"]);
    stats.get("tracking_total_keys")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_all_acquires_all_keys_or_none_on_several_servers() {
    let cluster = Cluster::start().await;
    let (locks, rival) = (cluster.manager().await, cluster.manager().await);
    let keys = cluster.key_on_each("k");
    assert_eq!(keys.len(), 3);
    let mut last = 0;
    for taken in &keys {
        let held = rival.lock(&**taken).ttl(TTL).acquire().await.expect("free");
        let refused = locks.lock_all(&keys).ttl(TTL).acquire().await;
        match refused {
            Err(LockError::Busy { key, .. }) => assert_eq!(key.as_str(), *taken),
            other => panic!("{taken} is held by the rival: {other:?}"),
        }
        for key in keys.iter().filter(|key| *key != taken) {
            let free = rival.lock(&**key).ttl(TTL).wait(DEADLINE).acquire().await;
            free.expect("the other keys are free")
                .release()
                .await
                .expect("held");
        }
        let request = locks.lock_all(&keys).ttl(TTL).wait(DEADLINE).fenced(true);
        let waiting = tokio::spawn(request.acquire());
        held.release().await.expect("held");
        let all = waiting.await.expect("no panic").expect("released");
        for key in &keys {
            assert!(cluster.owner_of(key).exists(key), "{key}");
            let busy = rival.lock(&**key).ttl(TTL).acquire().await;
            assert!(busy.is_err_and(|error| error.is_busy()), "{key}");
        }
        let fence = all.fence().expect("it is fenced");
        assert!(fence > last, "{fence} after {last}");
        last = fence;
        all.extend().await.expect("held");
        all.release().await.expect("held");
    }
    cluster.assert_no_keys("k?").await;
}

/// One command acquires the lock, and one releases it. There are no redirects.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uncontended_lock_takes_two_commands() {
    const ROUNDS: u64 = 50;
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    let keys = cluster.key_on_each("k");
    let cycles = async |fenced: bool| {
        for round in 0..ROUNDS {
            let key = &*keys[usize::try_from(round).expect("small") % keys.len()];
            let request = locks.lock(key).ttl(TTL).fenced(fenced);
            let lease = request.acquire().await.expect("free");
            lease.release().await.expect("held");
        }
    };
    let commands = || {
        let mut commands: BTreeMap<String, u64> = BTreeMap::new();
        for server in cluster.servers() {
            for (name, calls) in server.command_stats() {
                let command = name.split('|').next().unwrap_or_default();
                *commands.entry(command.to_owned()).or_default() += calls;
            }
            assert!(
                !server.errors().contains("MOVED"),
                "a command was redirected"
            );
        }
        // These are commands of the harness, and regular checks of the manager.
        commands.retain(|name, _| !["info", "ping", "config", "cluster"].contains(&&**name));
        commands
    };
    // The first calls load the scripts on each server.
    cycles(true).await;
    cycles(false).await;
    let version = cluster.servers()[0].info_field(&["INFO", "server"], "redis_version");
    // Before Redis 7.0, a script acquires the lock.
    let by_script = u64::from(version.starts_with("6."));
    for (fenced, evalsha, get, set) in [(false, 1 + by_script, 1, 1), (true, 2, 2, 2)] {
        // The release script calls `GET` and `DEL`.
        let each = [("del", 1), ("evalsha", evalsha), ("get", get), ("set", set)];
        let expected = each.map(|(name, calls)| (name.to_owned(), calls * ROUNDS));
        cluster
            .servers()
            .iter()
            .for_each(RedisServer::reset_command_stats);
        cycles(fenced).await;
        assert_eq!(commands(), BTreeMap::from(expected), "fenced: {fenced}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_manager_leaves_no_connections_and_keys() {
    let cluster = Cluster::start().await;
    let clients = || {
        cluster
            .servers()
            .iter()
            .map(RedisServer::clients)
            .sum::<usize>()
    };
    let before = clients();
    let locks = cluster.manager().await;
    for key in cluster.key_on_each("k") {
        let lease = locks.lock(key).ttl(TTL).acquire().await.expect("free");
        lease.release().await.expect("held");
    }
    eventually(DEADLINE, "there is one connection to each server", || {
        clients() == before + 3
    })
    .await;
    drop(locks);
    eventually(DEADLINE, "no connection is left", || clients() == before).await;
    cluster.assert_no_waiters().await;
    cluster.assert_no_keys("*").await;
}

/// The holder notices the loss at its next renewal. The lock is free then, long before its TTL is over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspect_and_force_release_work_on_every_server() {
    let cluster = Cluster::start().await;
    let (locks, operator) = (cluster.manager().await, cluster.manager().await);
    for key in cluster.key_on_each("k") {
        let lease = locks.lock(&*key).ttl(TTL).fenced(true).acquire().await;
        let lease = lease.expect("free");
        let seen = operator.inspect(&*key).await.expect("a key");
        assert_matches!(seen.status(), LockStatus::Held { .. }, "{seen}");
        let forced = operator.force_release(&*key).await.expect("a key");
        assert!(forced.is_complete() && !forced.was_free(), "{forced}");
        let renewed = lease.extend().await;
        assert!(
            renewed.is_err() && lease.is_lost(),
            "the lock was taken by force"
        );
        drop(lease);
        cluster.assert_no_keys(&key).await;
        let seen = operator.inspect(&*key).await.expect("a key");
        assert_eq!(seen.status(), LockStatus::Free, "{seen}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_reports_every_server_of_a_cluster() {
    let options = Cluster::options().server(Options::everything_permitted);
    let cluster = options.start().await;
    for prefix in ["", "shop:", "{shop}:"] {
        let locks = cluster.builder().prefix(prefix).build();
        let locks = locks.expect("a valid configuration");
        ready(&locks).await;
        let report = locks.check().await;
        let servers = if prefix.starts_with('{') { 1 } else { 3 };
        assert_eq!(report.servers.len(), servers, "{report}");
        let shown = report.to_string();
        for server in &report.servers {
            assert_eq!(server.state, ServerState::Votes, "{report}");
            // One line for each server starts with its name.
            assert!(shown.contains(&format!("\n{} ", server.server)), "{report}");
        }
        let is_unusable = |finding: &Finding| {
            use FindingKind::{NotPermitted, RefusesWrites, UnknownCommands};
            matches!(finding.kind, NotPermitted | RefusesWrites | UnknownCommands)
        };
        assert!(!report.findings.iter().any(is_unusable), "{report}");
        // The check itself uses keys, and has to remove them.
        cluster.assert_no_keys("*").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_suggest_the_right_scheme_for_clusters_and_single_servers() {
    let cluster = Cluster::start().await;
    let single = RedisServer::start();
    let cluster_as_single = cluster.servers()[0].url();
    let single_as_cluster =
        single.url().replacen("redis://", "redis+cluster://", 1) + "?replicas=0";
    for (url, scheme) in [
        (cluster_as_single, "redis+cluster://"),
        (single_as_cluster, "redis://"),
    ] {
        let locks = LockManager::builder().prefix("").node(&url).build();
        let locks = locks.expect("a valid URL");
        assert_refused(&locks, scheme).await;
        assert!(!locks.ready().await);
    }
    let url = format!("{}/1", cluster.url());
    let refused = LockManager::builder().prefix("").node(url).build();
    assert_matches!(refused, Err(ConfigError::Node { .. }));
}

#[tokio::test]
async fn a_timeout_on_one_shard_causes_no_probe_on_another() {
    let cluster = Cluster::options().node_timeout(4 * DEADLINE).start().await;
    let locks = cluster.manager().await;
    let keys = cluster.key_on_each("");
    let (paused, healthy) = (cluster.owner_of(&keys[0]), cluster.owner_of(&keys[1]));
    for key in &keys {
        lock_tests::cycle(&locks, key, TTL).await;
    }
    paused.pause();
    let error = locks.lock(&*keys[0]).ttl(TTL).acquire().await.unwrap_err();
    assert!(error.is_outage(), "{error}");

    healthy.reset_command_stats();
    let _held = locks.lock(&*keys[1]).ttl(TTL).acquire().await.unwrap();
    let stats = healthy.command_stats();
    // On Redis 6, the script that takes the lock also reads it.
    assert!(stats.get("get") <= stats.get("evalsha"), "{stats:?}");
    paused.resume();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_idempotency_key_with_braces_has_its_own_result() {
    use lock_runtime::{IdempotencyKey, distributed_lock};

    #[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = &id, wait = DEADLINE, name = "pay")]
    async fn pay(id: IdempotencyKey, receipt: usize) -> Result<usize, LockError> {
        Ok(receipt)
    }

    let cluster = Cluster::start().await;
    let (first, second) = (cluster.manager().await, cluster.manager().await);
    let keys = UNUSUAL_KEYS.iter().filter(|key| key.contains(['{', '}']));
    for (receipt, key) in keys.chain(&["a", "{a}"]).enumerate() {
        let paid = first.scope(pay(key.parse().unwrap(), receipt)).await;
        let retried = second.scope(pay(key.parse().unwrap(), 999)).await;
        assert_eq!(
            (paid.unwrap(), retried.unwrap()),
            (receipt, receipt),
            "{key}"
        );
    }
}
