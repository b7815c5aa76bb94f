//! `inspect` shows the owner of a lock on each node, and the status that results from them.

use super::{builder_with, embedded_nodes};
use lock_runtime::LockManager;
use lock_runtime::admin::{Inspection, LockStatus};
use lock_tests::{DEADLINE, Disk, Fleet, RedisServer, eventually_async, ready};
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);

async fn inspect(locks: &LockManager, key: &str) -> Inspection {
    locks.inspect(key).await.expect("the key is valid")
}

#[tokio::test]
async fn all_nodes_show_the_owner_of_a_held_lock() {
    let fleet = Fleet::start(3);
    let locks = fleet.builder().prefix("shop:").build().unwrap();
    ready(&locks).await;
    assert_eq!(inspect(&locks, "k").await.status(), LockStatus::Free);

    let lease = locks
        .lock("k")
        .ttl(TTL)
        .fenced(true)
        .acquire()
        .await
        .expect("the lock is free");
    let complete = eventually_async(DEADLINE, "all nodes have the lock", || async {
        let inspection = inspect(&locks, "k").await;
        let all = inspection.nodes.iter().all(|node| node.holder.is_some());
        if all { Ok(inspection) } else { Err(inspection) }
    });
    let inspection = complete.await;
    let LockStatus::Held {
        owner, remaining, ..
    } = inspection.status()
    else {
        panic!("{inspection}")
    };
    assert!(
        remaining > Some(TTL / 2) && remaining <= Some(TTL),
        "{remaining:?}"
    );
    for (node, value) in inspection.nodes.iter().zip(fleet.values("shop:k")) {
        let value = value.expect("all nodes have the lock");
        assert_eq!(
            node.holder.as_ref().map(|holder| &holder.owner),
            Some(&owner)
        );
        assert_eq!(owner.as_bytes(), value.as_bytes());
        assert_eq!(node.fence, lease.fence());
        let text = inspection.to_string();
        assert!(
            text.contains(&value) && text.contains(&*node.node),
            "{text}"
        );
        assert!(!format!("{inspection:?}").contains(&value));
    }
    lease.release().await.expect("the lock is released");
    let inspection = inspect(&locks, "k").await;
    assert_eq!(inspection.status(), LockStatus::Free, "{inspection}");
    assert!(inspection.nodes.iter().all(|node| node.fence.is_some()));
}

/// Other clients may use any bytes as their token, and no TTL.
#[tokio::test]
async fn tokens_of_other_clients_are_shown_exactly() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    ready(&locks).await;
    for (token, shown) in [
        (&b"\x00\xff\xfe'\"\n"[..], "\\x00\\xff\\xfe'\"\\n"),
        (b"0b5e1f7c9a774fcb", "0b5e1f7c9a774fcb"),
    ] {
        for server in fleet.servers() {
            // The client library sends `CLIENT SETINFO`, which the user of the locks may not. So the default user
            // connects.
            let client = redis::Client::open(server.admin_url()).expect("the URL is valid");
            let mut connection = client.get_connection().expect("the server answers");
            redis::cmd("SET")
                .arg("k")
                .arg(token)
                .exec(&mut connection)
                .expect("the key is stored");
        }
        let inspection = inspect(&locks, "k").await;
        let LockStatus::Held {
            owner,
            remaining: None,
            ..
        } = inspection.status()
        else {
            panic!("{inspection}")
        };
        assert_eq!(owner.as_bytes(), token);
        assert!(
            inspection
                .to_string()
                .contains(&format!("held by {shown}, never expires")),
            "{inspection}"
        );
    }
}

/// The key may belong to another program, which stores a document there.
#[tokio::test]
async fn a_long_value_is_shortened() {
    let fleet = Fleet::start(1);
    let locks = fleet.manager();
    ready(&locks).await;
    let document = "x".repeat(1_000_000);
    fleet.servers()[0].command::<()>(&["SET", "k", &document]);
    let inspection = inspect(&locks, "k").await;
    let is_short = |shown: &str| shown.len() < 5_000 && shown.contains("xx… (1000000 bytes)");
    assert!(is_short(&inspection.to_string()), "{inspection}");
    let holder = inspection.nodes[0]
        .holder
        .as_ref()
        .expect("the lock is held");
    assert_eq!(holder.owner.as_bytes(), document.as_bytes());
    let forced = locks.force_release("k").await.expect("the key is valid");
    assert!(is_short(&forced.to_string()), "{forced}");
}

/// A key may contain the input of a user, and that may contain control characters for the terminal.
#[tokio::test]
async fn control_characters_in_a_key_are_escaped() {
    let locks = LockManager::in_memory();
    let key = "order:\x1b[2J\n7";
    let held = locks
        .lock(key)
        .ttl(TTL)
        .acquire()
        .await
        .expect("the lock is free");
    let busy = locks.lock(key).ttl(TTL).acquire().await;
    let texts = [
        busy.expect_err("the lock is held").to_string(),
        inspect(&locks, key).await.to_string(),
        locks
            .force_release(key)
            .await
            .expect("the key is valid")
            .to_string(),
    ];
    for text in texts {
        let first = text.lines().next().expect("the text has a line");
        assert!(first.contains(r"order:\u{1b}[2J\n7"), "{text}");
    }
    assert_eq!(inspect(&locks, key).await.key.as_str(), key);
    drop(held);
}

#[tokio::test]
async fn nodes_that_disagree_or_fail_make_the_status_split_or_unknown() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_millis(500))
        .build()
        .unwrap();
    ready(&locks).await;
    let set = |server: &RedisServer, owner: &str| {
        server.command::<()>(&["SET", "k", owner, "PX", "60000"]);
    };
    let servers = fleet.servers();
    set(&servers[0], "a");
    set(&servers[1], "a");
    assert_eq!(
        inspect(&locks, "k").await.status(),
        LockStatus::Free,
        "the other three nodes would grant the lock"
    );
    set(&servers[2], "b");
    assert_eq!(inspect(&locks, "k").await.status(), LockStatus::Split);
    for (server, key) in [(&servers[3], "k"), (&servers[4], "k")] {
        server.command::<()>(&["RPUSH", key, "x"]);
    }
    let inspection = inspect(&locks, "k").await;
    assert_eq!(
        inspection.status(),
        LockStatus::Unknown,
        "one of the owners may have a majority"
    );
    assert!(
        inspection.nodes[4]
            .error
            .as_ref()
            .is_some_and(|error| error.contains("WRONGTYPE"))
    );

    servers[3].kill();
    servers[4].pause();
    eventually_async(DEADLINE, "the errors of both nodes are shown", || async {
        let inspection = inspect(&locks, "k").await;
        let error = |node: usize| {
            let error = inspection.nodes[node].error.as_deref();
            error.unwrap_or_default().to_owned()
        };
        let are_shown = error(3).contains("refused") && !error(4).is_empty();
        if are_shown && inspection.status() == LockStatus::Unknown {
            Ok(())
        } else {
            Err(inspection)
        }
    })
    .await;
}

/// The nodes may have lost the key of a holder, so the lock is not free either.
#[tokio::test]
async fn a_lock_is_unknown_and_not_split_while_restarted_nodes_have_no_vote() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.patient_manager().await;
    for server in &fleet.servers()[..2] {
        server.restart(Disk::Lose).await;
    }
    fleet.servers()[2].command::<()>(&["SET", "on one node", "a", "PX", "600000"]);
    for key in ["on no node", "on one node"] {
        let restarted = eventually_async(DEADLINE, "the nodes are connected again", || async {
            let inspection = inspect(&locks, key).await;
            let nodes = &inspection.nodes;
            let abstain = nodes[..2].iter().all(|node| node.abstains.is_some());
            if abstain && nodes[2].error.is_none() {
                Ok(inspection)
            } else {
                Err(inspection)
            }
        });
        assert_eq!(restarted.await.status(), LockStatus::Unknown, "{key}");
    }
}

#[tokio::test]
async fn the_vote_of_a_restarted_node_does_not_count() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.manager();
    ready(&locks).await;
    fleet.servers()[0].restart(Disk::Lose).await;
    let restarted = eventually_async(DEADLINE, "the node is connected again", || async {
        let inspection = inspect(&locks, "k").await;
        if inspection.nodes[0].abstains.is_some() {
            Ok(inspection)
        } else {
            Err(inspection)
        }
    });
    assert_eq!(restarted.await.status(), LockStatus::Free);
    fleet.servers()[1].kill();
    eventually_async(DEADLINE, "only one vote counts", || async {
        let inspection = inspect(&locks, "k").await;
        if inspection.status() == LockStatus::Unknown {
            Ok(())
        } else {
            Err(inspection)
        }
    })
    .await;
}

#[tokio::test]
async fn embedded_nodes_show_the_owner_and_the_fence() {
    let locks = builder_with(embedded_nodes(3)).build().unwrap();
    let lease = locks
        .lock("k")
        .ttl(TTL)
        .fenced(true)
        .acquire()
        .await
        .expect("the lock is free");
    let inspection = inspect(&locks, "k").await;
    assert_matches!(inspection.status(), LockStatus::Held { .. }, "{inspection}");
    assert!(
        inspection
            .nodes
            .iter()
            .all(|node| node.fence == lease.fence())
    );
}

/// One client with a label and one without use the same lock in every way.
#[tokio::test]
async fn a_holder_label_is_shown_and_changes_nothing_else() {
    let fleet = Fleet::start(3);
    let embedded = embedded_nodes(3);
    let embedded = || builder_with(embedded.clone());
    for (labelled, plain) in [(fleet.builder(), fleet.builder()), (embedded(), embedded())] {
        let labelled = labelled.holder_label("web-1 (ключ)").build().unwrap();
        let plain = plain.build().unwrap();
        ready(&labelled).await;
        ready(&plain).await;
        let request = |locks: &LockManager| locks.lock("k").ttl(TTL).fenced(true).wait(DEADLINE);
        let lease = request(&labelled)
            .acquire()
            .await
            .expect("the lock is free");
        let LockStatus::Held { owner, .. } = inspect(&plain, "k").await.status() else {
            panic!("the lock is not held")
        };
        assert_eq!(owner.label(), Some("web-1 (ключ)"));
        let value = std::str::from_utf8(owner.as_bytes()).expect("the value is UTF-8");
        let (token, _) = value.split_once(' ').expect("a label follows the token");
        assert!(token.len() == 32 && token.bytes().all(|digit| digit.is_ascii_hexdigit()));
        lease.extend().await.expect("the lock is renewed");
        let busy = plain.lock("k").ttl(TTL).acquire().await;
        assert!(busy.expect_err("the lock is held").is_busy());
        let waiting = tokio::spawn(request(&plain).acquire());
        let first = lease.fence().expect("it is fenced");
        lease.release().await.expect("the lock is released");
        let lease = waiting
            .await
            .expect("the task does not panic")
            .expect("the lock is free");
        assert!(lease.fence().expect("it is fenced") > first);
        let LockStatus::Held { owner, .. } = inspect(&labelled, "k").await.status() else {
            panic!("the lock is not held")
        };
        assert_eq!((owner.label(), owner.as_bytes().len()), (None, 32));
        lease.release().await.expect("the lock is released");

        let lease = request(&labelled)
            .acquire()
            .await
            .expect("the lock is free");
        let forced = plain.force_release("k").await.expect("the key is valid");
        let owner = forced.nodes[0]
            .taken_from
            .as_ref()
            .expect("the lock was held");
        assert_eq!(owner.label(), Some("web-1 (ключ)"));
        lease.release().await.expect("the lock is released");
        assert_eq!(inspect(&labelled, "k").await.status(), LockStatus::Free);
    }
    fleet.assert_no_keys("k").await;
}
