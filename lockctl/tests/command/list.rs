//! `list`, in the library and in the program.

use std::assert_matches;
use std::time::Duration;

use lock_runtime::admin::Listing;
use lock_runtime::{LockError, LockManager};
use lock_tests::{Cluster, Fleet, RedisServer};

use crate::site::Site;

const TTL: Duration = Duration::from_mins(1);
const PATIENCE: Duration = Duration::from_secs(5);

fn rows(listing: &Listing) -> Vec<String> {
    listing
        .locks
        .iter()
        .map(|lock| format!("{} {}", lock.key.as_str(), lock.status().name()))
        .collect()
}

async fn assert_lists(locks: &LockManager) {
    let lock = |key| locks.lock(key).ttl(TTL).wait(TTL).fenced(true);
    let mut leases = Vec::new();
    for key in ["a:2", "a:1", "a:[*\\", "ba:1"] {
        leases.push(lock(key).acquire().await.unwrap());
    }
    lock("a:released").run(|_| async {}).await.unwrap();
    for key in ["a:job", "a:{tag}", "a:}"] {
        lock(key).tick(1).run(|_| async {}).await.unwrap();
    }
    let all = [
        "a:1 held",
        "a:2 held",
        "a:[*\\ held",
        "a:job free",
        "a:{tag} free",
        "a:} free",
    ];
    for (start, limit, expected, is_truncated) in [
        ("a:", 6, &all[..], false),
        ("a:", 2, &all[..2], true),
        ("a:", 0, &[], true),
        ("a:[*\\", usize::MAX, &all[2..3], false),
        ("a:?", 6, &[], false),
    ] {
        let listing = locks.list(start, limit).await.unwrap();
        assert_eq!(rows(&listing), expected, "{start} {limit}");
        assert_eq!(listing.is_truncated, is_truncated, "{start} {limit}");
    }
}

#[tokio::test]
async fn nodes_in_memory_are_listed() {
    let locks = LockManager::in_memory();
    assert_lists(&locks).await;
    assert_matches!(locks.list("", 1).await, Err(LockError::InvalidKey { .. }));
}

#[tokio::test]
async fn each_primary_of_a_cluster_is_searched() {
    let cluster = Cluster::options()
        .node_timeout(TTL)
        .server(|server| server.also_permitted("+scan"))
        .start()
        .await;
    let manager = |prefix| {
        cluster
            .builder()
            .node_timeout(PATIENCE)
            .prefix(prefix)
            .build()
            .unwrap()
    };
    assert_lists(&manager("{shop}:")).await;
    let locks = manager("");
    assert_lists(&locks).await;
    let keys = cluster.key_on_each("each:");
    let _lease = locks.lock_all(&keys).ttl(TTL).acquire().await.unwrap();
    assert_eq!(
        locks.list("each:", 100).await.unwrap().locks.len(),
        keys.len()
    );
    cluster.owner_of(&keys[0]).kill();
    assert!(locks.list("each:", 100).await.unwrap_err().is_outage());
}

#[test]
fn locks_are_found_among_other_keys_while_a_node_is_down() {
    const FILL: &str = "
        for i = 1, 5000 do redis.call('SET', 'other:shop:' .. i, 'x', 'EX', 600) end

        for i = 1, 100 do redis.call('SET', 'shop:order:' .. i, 'foreign-token', 'EX', 600) end

        redis.call('SET', 'shop:large', string.rep('x', 2000000), 'EX', 600)
        redis.call('SET', 'shop:setting', 'x')
        redis.call('HSET', 'shop:hash', 'a', 'b')
        redis.call('EXPIRE', 'shop:hash', 600)";
    let site = Site::start(3);
    let servers = site.fleet.servers();
    for server in servers {
        server.command::<()>(&["EVAL", FILL, "0"]);
    }
    site.assert("$RUN --wait 60s -- true", 0);
    servers[0].kill();
    let listing = site.json("list", 0);
    assert_eq!(listing["locks"].as_array().unwrap().len(), 100);
    assert_eq!(listing["failed_nodes"][0], servers[0].name());
    let (table, error) = site.assert("lockctl list order: --limit 10", 1);
    assert_eq!(table.matches(" held ").count(), 10, "{table}");
    assert!(error.contains("--limit") && !table.contains("foreign-token"));
}

#[test]
fn control_characters_are_escaped() {
    let site = Site::start(1);
    let (key, owner) = ("a\x1b[2J\n\u{9b}", format!("{:032} \x1b[2J", 0));
    site.fleet.servers()[0].command::<()>(&["SET", &format!("shop:{key}"), &owner, "EX", "600"]);
    assert!(
        site.assert("lockctl list", 0)
            .0
            .contains(r"a\u{1b}[2J\n\u{9b}")
    );
    assert_eq!(site.json("list", 0)["locks"][0]["key"], key);
    let (all, _) = site.assert(
        &format!("for f in '' --json; do lockctl list $f; lockctl release '{key}' $f; done 2>&1"),
        2,
    );
    assert!(!all.contains(['\x1b', '\u{9b}']), "{all:?}");
}

#[test]
fn a_missing_permission_is_named() {
    let fleet = Fleet::of([RedisServer::options().everything_permitted()]);
    fleet.servers()[0].command::<()>(&["ACL", "SETUSER", "default", "-scan"]);
    assert!(
        Site { fleet }
            .assert("lockctl list", 69)
            .1
            .contains("has +scan")
    );
}

#[test]
fn a_key_that_is_copied_from_the_list_finds_its_lock_or_gets_its_exact_form() {
    let site = Site::start(1);
    for (key, is_escaped) in [
        (r"user:CORP\ann", false),
        (r"user:CORP\nick", false),
        ("user:कुमार", false),
        ("user:a\\'\n\u{200d}कु", true),
    ] {
        let server = &site.fleet.servers()[0];
        server.flush();
        server.command::<()>(&["SET", &format!("shop:{key}"), "token", "EX", "600"]);
        let (list, _) = site.assert("lockctl list", 0);
        let copied = list.lines().nth(1).unwrap().split(' ').next().unwrap();
        assert_eq!(copied != key, is_escaped, "{copied}");

        let inspect = |line: &str| {
            let mut command = site.shell(r#"bash -c "$LINE""#);
            command.env("KEY", copied).env("LINE", line);
            crate::site::assert_status(command, 0)
        };
        let (mut output, errors) = inspect(r#"lockctl inspect "$KEY""#);
        let form = errors
            .lines()
            .find_map(|line| line.split_once("in Bash as "));
        assert_eq!(form.is_some(), is_escaped, "{errors}");
        if let Some((_, form)) = form {
            output = inspect(&format!("lockctl inspect {form}")).0;
        }
        assert!(output.starts_with(&format!("{copied}: held")), "{output}");
    }
}

#[tokio::test]
async fn only_real_voting_records_are_left_out() {
    let site = Site::start(3);
    let manager = |prefix| {
        site.fleet
            .builder()
            .node_timeout(PATIENCE)
            .prefix(prefix)
            .build()
            .unwrap()
    };
    let (locks, other_service) = (manager("shop:"), manager("shop:eu:"));
    lock_tests::ready(&other_service).await;
    let keys = ["user:lock-runtime:votes", "user:lock-runtime:votes:7"];
    let _held = locks
        .lock_all(keys)
        .ttl(TTL)
        .wait(TTL)
        .acquire()
        .await
        .unwrap();
    assert!(site.fleet.nodes_with("shop:eu:lock-runtime:votes") > 0);

    let listing = locks.list("", 10).await.unwrap();
    assert_eq!(rows(&listing), keys.map(|key| format!("{key} held")));
}

#[tokio::test]
async fn a_semaphore_costs_only_the_commands_for_its_permits_in_use() {
    let site = Site::start(1);
    let server = &site.fleet.servers()[0];
    for number in 0..20 {
        for index in [1, 700] {
            let key = format!("{{shop:s:{number}}}:lock-permit:{index}");
            server.command::<()>(&["SET", &key, "token", "EX", "600"]);
        }
    }
    server.reset_command_stats();
    let listing = site.json("list", 0);
    let commands: u64 = server.command_stats().values().sum();
    assert!(commands < 20 * 30, "{commands}");

    let locks = listing["locks"].as_array().unwrap();
    assert_eq!(locks.len(), 20);
    for lock in locks {
        let permits = lock["permits"].as_array().unwrap().iter();
        let indexes: Vec<_> = permits.map(|permit| &permit["permit"]).collect();
        assert_eq!(indexes, [1, 700], "{lock}");
    }
}

#[test]
fn a_message_about_a_wrong_key_escapes_only_what_is_invisible() {
    let site = Site::start(1);
    let (_, warning) = site.assert("lockctl inspect 'कुमार\r'", 0);
    assert!(warning.contains(r#"the key "कुमार\r" has"#), "{warning}");

    let (_, error) = site.assert(&format!("lockctl inspect कुमार{}", "a".repeat(2000)), 64);
    assert!(error.contains(r#"invalid lock key "कुमारa"#), "{error}");
}
