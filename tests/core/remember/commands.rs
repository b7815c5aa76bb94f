//! A call without `remember` sends two commands, and nothing about results.

use super::{HOUR, TTL};
use lock_tests::version::is_before_7;
use lock_tests::{DEADLINE, Fleet};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A line of `MONITOR`. Hashes and tokens change, so only their lengths are kept.
fn shape(line: &str) -> String {
    let words = line.split('"').skip(1).step_by(2).map(|word| {
        if word.len() > 15 {
            format!("<{}>", word.len())
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn plain_and_fenced_locks_send_nothing_for_results() {
    let fleet = Fleet::start(1);
    let builder = fleet.builder().node_timeout(DEADLINE / 3);
    let locks = builder.holder_label("web").build().unwrap();
    let calls = async |[plain, finishing, fenced]: [&str; 3]| {
        let lock = |key: &str| locks.lock(key).ttl(TTL);
        lock(plain).run(|_| async {}).await.unwrap();
        lock(finishing)
            .finish_on_cancel()
            .run(|_| async {})
            .await
            .unwrap();
        lock(fenced).fenced(true).run(|_| async {}).await.unwrap();
    };
    // The first calls load the scripts.
    calls(["x", "y", "z"]).await;
    let server = &fleet.servers()[0];
    let mut monitor = TcpStream::connect(server.address()).await.unwrap();
    monitor.write_all(b"MONITOR\r\n").await.unwrap();
    let mut lines = BufReader::new(monitor).lines();
    let mut next = async || {
        timeout(DEADLINE, lines.next_line())
            .await
            .unwrap()
            .unwrap()
            .unwrap()
    };
    assert_eq!(next().await, "+OK");
    calls(["a", "b", "c"]).await;
    locks.shutdown(HOUR).await;
    let _: String = server.command(&["ECHO", "end"]);

    let mut sent = Vec::new();
    loop {
        let line = next().await;
        assert!(!line.contains("lock-result"), "{line}");
        match shape(&line) {
            command if command == "ECHO end" => break,
            command if command == "PING" || line.contains(" lua]") => {}
            command => sent.push(command),
        }
    }
    let acquire = |key| {
        if is_before_7() {
            format!("EVALSHA <40> 1 {key} <36> 30000")
        } else {
            format!("SET {key} <36> NX PX 30000 GET")
        }
    };
    let release = |key| format!("EVALSHA <40> 2 {key} {{{key}}}:lock-waits <36>");
    let fenced = "EVALSHA <40> 2 c {c}:fence <36> 30000 <16> 86400000".to_owned();
    assert_eq!(
        sent,
        [
            acquire("a"),
            release("a"),
            acquire("b"),
            release("b"),
            fenced,
            release("c")
        ]
    );
}
