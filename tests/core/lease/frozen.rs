//! A process that is frozen for longer than its lease does nothing more after it continues.
//!
//! A statement that it sent before it froze may arrive late. A database that checks fencing tokens then rejects it.

use lock_tests::processes::{Peer, python};
use lock_tests::recorder::Act;
use lock_tests::{Fleet, Recorder};
use std::fs::File;
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;

const TTL_IN_MS: &str = "2500";

/// A database. It executes `UPDATE token payer`, and prints the number of changed rows.
const DATABASE: &str = r#"
import sqlite3, sys

UPDATE = "UPDATE payments SET payer = ?, fence = ? WHERE fence < ?"

db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("CREATE TABLE payments (payer TEXT, fence INTEGER NOT NULL)")
db.execute("INSERT INTO payments VALUES ('', 0)")

for line in sys.stdin:
    command, *arguments = line.split()

    if command == "UPDATE":
        fence, payer = arguments
        print(db.execute(UPDATE, (payer, int(fence), int(fence))).rowcount, flush=True)
    elif command == "SELECT":
        print(*db.execute("SELECT payer FROM payments").fetchone(), flush=True)
"#;

fn start_database(file: &Path) -> Peer {
    let mut command = python(&["sqlite3"]);
    command.args(["-c", DATABASE]).arg(file);
    Peer::start(command)
}

fn steps_of(record: &Recorder, owner: &str) -> Vec<String> {
    let events = record.events().into_iter();
    events
        .filter(|event| event.owner == owner)
        .filter_map(|event| match event.act {
            Act::Step(step) => Some(step),
            Act::Entered | Act::Left => None,
        })
        .collect()
}

async fn a_frozen_holder_does_nothing_more(nodes: usize) {
    let fleet = Fleet::start(nodes);
    fleet.bootstrap().await;
    // The lock is acquired by `#[distributed_lock]`, or by `LockRequest::run`.
    for api in ["attribute", "request"] {
        let directory = TempDir::with_prefix("lock-tests-").unwrap();
        let record = Recorder::new();
        let log_of = |owner: &str| directory.path().join(format!("{owner}.log"));
        let start_payer = |owner: &str| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_fenced_child"));
            command
                .env("LOCK_NODES", fleet.lock_nodes())
                .args(["pay", api])
                .arg(record.path())
                .args([owner, TTL_IN_MS])
                .stderr(File::create(log_of(owner)).unwrap());
            Peer::start(command)
        };
        let mut database = start_database(&directory.path().join("payments"));

        let mut first = start_payer("first");
        let late_update = first.line().await;
        first.pause();
        // The function waits for this line. So it could continue at once after the pause.
        first.write_line("go on");
        let mut second = start_payer("second");
        let update = second.line().await;
        database.write_line(&update);
        database.expect("1").await;
        second.write_line("go on");
        second.expect("paid").await;

        first.resume();
        first.expect("not paid").await;
        let (status, _) = first.finish().await;
        assert!(status.success(), "{status}");
        let log = std::fs::read_to_string(log_of("first")).unwrap();
        assert!(log.contains("`payment` was lost"), "{api}: {log:?}");
        let steps = ["first", "second"].map(|owner| steps_of(&record, owner));
        assert_eq!(steps[0], ["sent"], "{api}\n{record}");
        assert_eq!(steps[1], ["sent", "went on"], "{api}\n{record}");
        assert!(record.late_steps("payment").is_empty(), "{api}\n{record}");

        database.write_line(&late_update);
        database.expect("0").await;
        database.write_line("SELECT");
        database.expect("second").await;
        fleet.assert_no_keys("payment").await;
    }
}

#[tokio::test]
async fn a_frozen_holder_does_nothing_more_on_one_node() {
    a_frozen_holder_does_nothing_more(1).await;
}

#[tokio::test]
async fn a_frozen_holder_does_nothing_more_on_five_nodes() {
    a_frozen_holder_does_nothing_more(5).await;
}
