//! A manager refuses a server that can evict its keys or hides its restarts, unless that risk is accepted.

use lock_runtime::{LockManager, ShutdownReport};
use lock_tests::servers::gateway::Gateway;
use lock_tests::{
    Cluster, DEADLINE, Disk, Fleet, RedisServer, cycle, eventually, logs, patient_builder, ready,
};

fn server(maxmemory: &str, policy: &str) -> RedisServer {
    let options = RedisServer::options().argument("--maxmemory", maxmemory);
    options.argument("--maxmemory-policy", policy).start()
}

async fn connect(url: String) -> LockManager {
    let locks = patient_builder().node(url).build().unwrap();
    ready(&locks).await;
    cycle(&locks, "k", DEADLINE).await;
    locks
}

/// Returns the error of a call, once it shows a refusal.
async fn refusal(locks: &LockManager) -> String {
    let error = || async { locks.lock("k").acquire().await.unwrap_err().to_string() };
    let is_refused = || async { error().await.contains("accept that with") };
    lock_tests::eventually_async(DEADLINE, "a server is refused", is_refused).await;
    assert!(!locks.ready().await);
    error().await
}

/// Runs a server that ends by itself once the manager is ready.
async fn serve(locks: &LockManager) -> std::io::Result<ShutdownReport> {
    let server = |stop| async move {
        tokio::select!(() = stop => {}, () = ready(locks) => {});
        std::io::Result::Ok(())
    };
    locks.serve(server).await
}

#[tokio::test]
async fn an_evicting_server_is_refused_until_it_is_repaired_or_accepted() {
    logs::capture();
    let server = server("64mb", "volatile-lru");
    let hiding_limit = Gateway::hiding(&server, &["maxmemory"]);
    for url in [server.url(), hiding_limit.url()] {
        let builder = patient_builder().node(url).accept("restarts");
        let locks = builder.clone().build().unwrap();
        let remedy = r#"noeviction, or accept that with `.accept("eviction,restarts")`"#;
        assert!(refusal(&locks).await.contains(remedy));
        assert!(
            serve(&locks)
                .await
                .unwrap_err()
                .to_string()
                .contains(remedy)
        );
        serve(&builder.accept("eviction").build().unwrap())
            .await
            .unwrap();
    }
    let lines = || {
        logs::captured()
            .matches("ERROR message=lock node is unsafe")
            .count()
    };
    eventually(DEADLINE, "each manager logs one error", || lines() == 2).await;

    let locks = patient_builder().node(server.url()).build().unwrap();
    refusal(&locks).await;
    server.command::<()>(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    ready(&locks).await;
}

#[tokio::test]
async fn a_server_without_a_limit_or_an_evicting_policy_is_used() {
    let unlimited = server("0", "allkeys-lru");
    let gateway = Gateway::hiding(&unlimited, &["maxmemory_policy"]);
    connect(gateway.url()).await;
    for safe in [server("0", "allkeys-lru"), server("64mb", "noeviction")] {
        connect(safe.url()).await;
    }
}

#[tokio::test]
async fn a_process_keeps_a_server_that_becomes_unsafe_and_logs_it_once() {
    logs::capture();
    let servers = [(); 2].map(|()| server("64mb", "noeviction"));
    let managers = [
        connect(servers[0].url()).await,
        connect(servers[1].url()).await,
    ];
    for server in &servers {
        server.command::<()>(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    }
    // The first manager notices it in a handshake, and the second by polling.
    servers[0].command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    let lines = || {
        logs::captured()
            .matches("ERROR message=lock node has become unsafe")
            .count()
    };
    eventually(DEADLINE * 5, "both log an error", || lines() == 2).await;
    for locks in &managers {
        cycle(locks, "k", DEADLINE).await;
    }
}

#[tokio::test]
async fn only_one_of_several_servers_must_show_its_restarts() {
    let fleet = Fleet::of([(); 3].map(|()| {
        RedisServer::options()
            .everything_permitted()
            .user("app", "pw")
    }));
    let url = |server: &RedisServer| format!("redis://app:pw@{}", server.name());
    for server in &fleet.servers()[..2] {
        server.command::<()>(&["ACL", "SETUSER", "app", "-info"]);
    }
    let urls: Vec<_> = fleet.servers().iter().map(url).collect();
    let builder = patient_builder().nodes(&urls.join(","));
    let locks = builder.accept("eviction").build().unwrap();
    assert!(
        refusal(&locks)
            .await
            .contains(r#"+info, or accept that with `.accept("eviction,restarts")`"#)
    );
    serve(&locks).await.unwrap_err();
    let alone = patient_builder().node(&*urls[0]).accept("eviction");
    cycle(&alone.build().unwrap(), "k", DEADLINE).await;
}

#[tokio::test]
async fn serve_continues_with_a_refused_minority_and_waits_for_a_server_that_is_down() {
    let evicting = server("64mb", "allkeys-lru");
    let fleet = Fleet::start(2);
    let all = fleet.builder().node(evicting.url());
    serve(&all.clone().accept("eviction").build().unwrap())
        .await
        .unwrap();
    serve(&all.build().unwrap()).await.unwrap();

    evicting.kill();
    let locks = patient_builder().node(evicting.url()).build().unwrap();
    let mut serving = std::pin::pin!(serve(&locks));
    tokio::select! {
        ended = &mut serving => panic!("{ended:?}"),
        result = locks.lock("k").wait(DEADLINE / 15).acquire() => assert!(result.unwrap_err().is_outage()),
    }
    evicting.restart(Disk::Lose).await;
    assert!(
        serving
            .await
            .unwrap_err()
            .to_string()
            .contains("evicts keys")
    );
}

#[tokio::test]
async fn a_restart_is_detected_if_the_server_rejects_info_memory() {
    for rejection in ["-NOPERM no permission\r\n", "-ERR unsupported section\r\n"] {
        let fleet = Fleet::start(3);
        fleet.bootstrap().await;
        let restarted = &fleet.servers()[0];
        restarted.restart(Disk::Lose).await;
        let gateway = Gateway::start(restarted, move |command, forward| {
            if command == ["INFO", "memory"] {
                rejection.to_owned()
            } else {
                forward()
            }
        });
        let mut urls = fleet.urls();
        urls[0] = gateway.url();
        fleet.servers()[1].kill();
        let builder = patient_builder().nodes(&urls.join(","));
        let locks = builder.accept("eviction").build().unwrap();
        let name = gateway.url().replace("redis://", "");
        lock_tests::eventually_async(DEADLINE, "the restarted server abstains", || async {
            let error = locks.lock("k").acquire().await.unwrap_err();
            super::abstention(&error, &name).is_some()
        })
        .await;
    }
}

#[tokio::test]
async fn a_refused_server_gets_about_one_connection_a_second() {
    let server = server("64mb", "allkeys-lru");
    let handshakes = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = handshakes.clone();
    let gateway = Gateway::start(&server, move |command, forward| {
        if command == ["INFO", "memory"] {
            seen.lock().unwrap().push(std::time::Instant::now());
        }
        forward()
    });

    let _locks = patient_builder().node(gateway.url()).build().unwrap();
    let count = || handshakes.lock().unwrap().len();
    eventually(DEADLINE, "it is tried again", || count() >= 3).await;

    let handshakes = handshakes.lock().unwrap().clone();
    assert!((handshakes[2] - handshakes[0]).as_secs() >= 2);
}

#[tokio::test]
async fn a_manager_that_reads_no_variables_names_the_methods_of_its_builder() {
    let server = server("64mb", "allkeys-lru");
    let builder = || LockManager::builder().node(server.url());
    let no_prefix = builder().build().unwrap_err().to_string();
    assert!(no_prefix.contains(r#"call `.prefix("")`"#), "{no_prefix}");

    let unknown_word = builder().accept("all").build().unwrap_err().to_string();
    let locks = patient_builder().node(server.url()).build().unwrap();
    for message in [no_prefix, unknown_word, refusal(&locks).await] {
        assert!(!message.contains("LOCK_"), "{message}");
    }
}

#[tokio::test]
async fn a_server_whose_policy_cannot_be_read_is_refused() {
    let cache = server("64mb", "allkeys-lru");
    let gateway = Gateway::hiding(&cache, &["maxmemory_policy"]);
    let options = RedisServer::options().everything_permitted();
    let restricted = options.user("app", "pw").start();
    restricted.command::<()>(&["ACL", "SETUSER", "app", "-@dangerous"]);

    for (url, is_forbidden) in [
        (gateway.url(), false),
        (format!("redis://app:pw@{}", restricted.name()), true),
    ] {
        let locks = patient_builder().node(url).build().unwrap();
        let message = refusal(&locks).await;
        assert_eq!(message.contains("permit +info"), is_forbidden, "{message}");
        for part in ["policy cannot be read", "confirm", r#"("eviction")"#] {
            assert!(message.contains(part), "{message}");
        }
    }
}

#[tokio::test]
async fn the_only_evicting_primary_of_a_cluster_stays_refused() {
    let cluster = Cluster::start().await;
    let evicting = cluster.owner_of("k");
    evicting.set_config("maxmemory", "64mb");
    evicting.set_config("maxmemory-policy", "allkeys-lru");
    let locks = cluster.builder().build().unwrap();

    // Meanwhile, the manager connects to the other primaries, and reads the topology again.
    let is_refused_again = || async {
        locks.lock("k").acquire().await.unwrap_err();
        evicting
            .command_stats()
            .get("hello")
            .is_some_and(|count| *count >= 5)
    };
    lock_tests::eventually_async(DEADLINE, "it has reconnected", is_refused_again).await;
    let error = locks.lock("k").acquire().await.unwrap_err();
    assert!(error.to_string().contains("evicts keys"), "{error}");
}

#[tokio::test]
async fn a_cluster_is_refused_without_the_number_of_its_replicas() {
    let cluster = Cluster::start().await;
    let url = cluster.url().replace("?replicas=0", "");

    let error = patient_builder().node(url).build().unwrap_err();
    assert!(error.to_string().contains("add replicas=N"), "{error}");
    cycle(&cluster.manager().await, "k", DEADLINE).await;
}
