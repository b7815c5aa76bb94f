//! Unusual keys and templates either work, or return an error that explains the problem.

use lock_runtime::{LockError, LockKey, LockManager, distributed_lock, memory};
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually_async};
use std::time::{Duration, UNIX_EPOCH};

const TTL: Duration = Duration::from_mins(1);

mod keys {
    use std::assert_matches;

    use super::*;

    const PREFIXES: [&str; 7] = ["", "shop:", "{shop}:", "{", "}", "{}", "}{"];

    fn unusual_keys() -> Vec<String> {
        let mut keys: Vec<String> = [
            "{}",
            "}{",
            "{",
            "}",
            "{a}{b}",
            "{}{a}",
            "a{}b",
            "a{b",
            "a}b",
            "{{a}}",
            "{ }",
            "{a",
            " a ",
            "a b",
            "\u{200b}",
            "ключ",
            "🔒",
            "a\u{301}",
            "\0",
            "a\0b",
            "a\nb",
            "a\r\nSET x y\r\n",
            "*",
            "a?[b-c]",
            "\\",
            "\"'`",
            "%s%n",
            "../..",
            "-1",
        ]
        .map(str::to_owned)
        .into();
        keys.extend(["x", "{", "}"].map(|text| text.repeat(LockKey::MAX_LEN)));
        keys.push("ключ".repeat(LockKey::MAX_LEN / 8));
        keys
    }

    /// A cluster of one server. It refuses scripts whose keys are in different slots.
    async fn cluster() -> RedisServer {
        let server = RedisServer::options().in_cluster().start();
        // Redis before 7.0 has no `CLUSTER ADDSLOTSRANGE`.
        let slots: Vec<_> = (0..16_384).map(|slot| slot.to_string()).collect();
        let mut command = vec!["CLUSTER", "ADDSLOTS"];
        command.extend(slots.iter().map(String::as_str));
        server.command::<()>(&command);
        eventually_async(DEADLINE, "the cluster is ready", || async {
            let info: String = server.command(&["CLUSTER", "INFO"]);
            info.contains("cluster_state:ok")
        })
        .await;
        let refused = server.try_command::<()>(&["EVAL", "return 1", "2", "a", "b"]);
        let refused = refused.expect_err("two slots");
        assert_eq!(refused.code(), Some("CROSSSLOT"), "{refused}");
        server
    }

    fn slot(server: &RedisServer, key: &str) -> u16 {
        server.command(&["CLUSTER", "KEYSLOT", key])
    }

    mod stress {
        use super::*;

        #[tokio::test]
        async fn any_text_is_a_valid_key_and_shares_its_slot_with_its_fencing_token() {
            let server = cluster().await;
            for prefix in PREFIXES {
                let builder = || {
                    let builder = lock_tests::patient_builder();
                    let url = server.url().replacen("redis://", "redis+cluster://", 1);
                    builder.node(format!("{url}?replicas=0")).prefix(prefix)
                };
                let locks = builder().build().unwrap();
                // Fencing tokens start with the time. This clock is far behind, so a larger token needs a second request.
                let rival = builder().wall_clock(|| UNIX_EPOCH).build().unwrap();
                for key in unusual_keys() {
                    let redis_key = format!("{prefix}{key}");
                    let request = |locks: &LockManager| locks.lock(&key).ttl(TTL).fenced(true);
                    let lease = request(&locks).wait(DEADLINE).acquire().await;
                    let lease = lease.unwrap_or_else(|error| panic!("{redis_key:?}: {error}"));

                    let keys = server.keys("*");
                    let [fence] = &keys
                        .iter()
                        .filter(|key| **key != redis_key)
                        .collect::<Vec<_>>()[..]
                    else {
                        panic!("not only {redis_key:?} and its fencing token: {keys:?}");
                    };
                    assert_eq!(keys.len(), 2, "{redis_key:?} is missing: {keys:?}");
                    assert_eq!(
                        slot(&server, fence),
                        slot(&server, &redis_key),
                        "{redis_key:?}"
                    );

                    server.command::<()>(&["PEXPIRE", &redis_key, "30000"]);
                    lease.extend().await.expect("renewed");
                    assert!(server.pttl(&redis_key) > 30_000, "{redis_key:?}");
                    let busy = request(&rival).wait(Duration::ZERO).acquire().await;
                    let busy = busy.expect_err("held");
                    assert!(busy.is_busy(), "{redis_key:?}: {busy}");
                    assert_eq!(busy.key(), Some(&*key));

                    let before = lease.fence().expect("it is fenced");
                    lease.release().await.expect("released");
                    assert!(!server.exists(&redis_key), "{redis_key:?}");
                    let next = request(&rival).wait(DEADLINE).acquire().await;
                    let next = next.unwrap_or_else(|error| panic!("{redis_key:?}: {error}"));
                    assert!(
                        next.fence().expect("it is fenced") > before,
                        "{redis_key:?}"
                    );
                    next.release().await.expect("released");
                    server.flush();
                }
            }
        }
    }

    #[tokio::test]
    async fn similar_keys_are_different_locks() {
        let locks = LockManager::in_memory();
        let mut leases = Vec::new();
        for key in unusual_keys() {
            let lease = locks.lock(&key).ttl(TTL).acquire().await;
            leases.push(lease.unwrap_or_else(|error| panic!("{key:?}: {error}")));
        }
        // Upper and lower case are different, and so are texts that only look the same.
        for key in [
            "KEY", "key", "Key", "e\u{301}", "\u{e9}", "key ", " key", "key\0",
        ] {
            let lease = locks.lock(key).ttl(TTL).acquire().await;
            leases.push(lease.unwrap_or_else(|error| panic!("{key:?}: {error}")));
        }
    }

    /// The library uses such keys for its own data. A lock with this name would look busy, or break a script.
    #[tokio::test]
    async fn reserved_keys_are_refused() {
        for (prefix, key) in [
            ("", "lock-runtime:votes"),
            ("shop:", "lock-runtime:votes"),
            ("shop:", "lock-runtime:check"),
            ("", "{lock-runtime:votes}:fence"),
            ("", "{order:1}:fence"),
            ("", "{shop}order:1:fence"),
            ("{shop}:", "order:1:fence"),
            ("", "a}b:fence:1963"),
        ] {
            let builder = LockManager::builder().node(memory()).prefix(prefix);
            let locks = builder.build().unwrap();
            for request in [locks.lock(key), locks.lock_all(["good", key])] {
                let error = request.ttl(TTL).acquire().await.expect_err(key);
                assert_matches!(error, LockError::InvalidKey { .. });
                assert_eq!(error.key(), Some(key));
            }
        }
        let locks = LockManager::in_memory();
        for key in [
            "shop:lock-runtime:votes",
            "fence",
            ":fence",
            "order:1:fence",
            "order:1:fence:7",
            "a}b:fence:1964",
        ] {
            let lease = locks.lock(key).ttl(TTL).acquire().await;
            drop(lease.unwrap_or_else(|error| panic!("{key}: {error}")));
        }
    }

    #[tokio::test]
    async fn invalid_keys_are_refused_with_a_short_error_and_without_a_request() {
        let fleet = Fleet::start(1);
        let locks = fleet.manager();
        lock_tests::ready(&locks).await;
        for key in [
            String::new(),
            " ".to_owned(),
            "\t\r\n\u{a0}\u{2003}".to_owned(),
            "x".repeat(LockKey::MAX_LEN + 1),
            "ключ".repeat(LockKey::MAX_LEN / 8 + 1),
            "x".repeat(1 << 20),
            "\n".repeat(1 << 20),
        ] {
            for request in [locks.lock(&key), locks.lock_all(["good", &key])] {
                let error = request
                    .ttl(TTL)
                    .acquire()
                    .await
                    .expect_err("an invalid key");
                assert_matches!(error, LockError::InvalidKey { .. });
                assert!(error.to_string().len() < 500, "{error}");
            }
        }
        let stats = fleet.servers()[0].command_stats();
        assert!(!stats.contains_key("set"), "{stats:?}");
    }
}

mod templates {
    use super::*;
    use std::collections::HashSet;

    #[distributed_lock(key = "{a}:{b}", ttl = TTL, lease = lease, manager = locks)]
    async fn joined(locks: &LockManager, a: &str, b: &str) -> Result<String, LockError> {
        Ok(lease.key().to_owned())
    }

    #[distributed_lock(key = "{a:?}:{b:?}", ttl = TTL, lease = lease, manager = locks)]
    async fn quoted(locks: &LockManager, a: &str, b: &str) -> Result<String, LockError> {
        Ok(lease.key().to_owned())
    }

    #[distributed_lock(key = "{a}:{b}", ttl = TTL, lease = lease, manager = locks)]
    async fn numbered(locks: &LockManager, a: i64, b: &str) -> Result<String, LockError> {
        Ok(lease.key().to_owned())
    }

    /// All texts with up to two of these characters.
    fn texts() -> Vec<String> {
        let characters = [":", "a", "\"", "\\", "\0"];
        let mut texts = vec![String::new()];
        for one in characters {
            texts.push(one.to_owned());
            texts.extend(characters.map(|other| format!("{one}{other}")));
        }
        texts
    }

    #[tokio::test]
    async fn arguments_that_contain_the_separator_can_produce_the_same_key() {
        let locks = LockManager::in_memory();
        let _lease = locks.lock("a:b:c").ttl(TTL).acquire().await.expect("free");
        for (a, b) in [("a:b", "c"), ("a", "b:c")] {
            let error = joined(&locks, a, b).await.expect_err("held");
            assert_eq!((error.is_busy(), error.key()), (true, Some("a:b:c")));
        }
        assert_eq!(joined(&locks, "a:b:c", "").await.unwrap(), "a:b:c:");
        assert_eq!(joined(&locks, "", "a:b:c").await.unwrap(), ":a:b:c");
    }

    #[tokio::test]
    async fn quoted_arguments_always_produce_different_keys() {
        let locks = LockManager::in_memory();
        let _lease = locks.lock(r#""a:b":"c""#).ttl(TTL).acquire().await;
        let held = quoted(&locks, "a:b", "c").await.expect_err("held");
        assert!(held.is_busy(), "{held}");
        assert_eq!(quoted(&locks, "a", "b:c").await.unwrap(), r#""a":"b:c""#);

        let locks = LockManager::in_memory();
        let (mut joined_keys, mut quoted_keys, mut pairs) = (HashSet::new(), HashSet::new(), 0);
        for a in texts() {
            for b in texts() {
                pairs += 1;
                joined_keys.insert(joined(&locks, &a, &b).await.expect("free"));
                quoted_keys.insert(quoted(&locks, &a, &b).await.expect("free"));
            }
        }
        assert_eq!(quoted_keys.len(), pairs, "two pairs have the same key");
        assert!(
            joined_keys.len() < pairs,
            "{} of {pairs}",
            joined_keys.len()
        );
    }

    /// A number cannot contain the separator, so the text after it needs no quotes.
    #[tokio::test]
    async fn a_number_and_a_last_text_always_produce_different_keys() {
        let locks = LockManager::in_memory();
        let (mut keys, mut pairs) = (HashSet::new(), 0);
        for a in [i64::MIN, -1, 0, 1, 10, i64::MAX] {
            for b in texts() {
                pairs += 1;
                keys.insert(numbered(&locks, a, &b).await.expect("free"));
            }
        }
        assert_eq!(keys.len(), pairs);
    }
}
