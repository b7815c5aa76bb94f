//! The example `crash` has right books with the attribute, and wrong books without it.

use lock_tests::processes::{Peer, example, run_example};
use std::collections::BTreeSet;

/// Returns the exit status and the output. No process and no file of the example is left.
async fn run(arguments: &[&str]) -> (Option<i32>, Vec<String>) {
    let folder = tempfile::TempDir::with_prefix("lock tests ü?").unwrap();
    let mut command = example("crash");
    // It needs no server, even if the variable names one.
    command
        .env("LOCK_NODES", "no URL")
        .env("LOCK_ACCEPT", "no-prefix");
    command.args(arguments).env("TMPDIR", folder.path());
    let (status, lines) = Peer::start(command).finish().await;
    let ids = lines.iter().filter_map(|line| {
        let (_, id) = line.strip_suffix('.')?.split_once(" is process ")?;
        id.parse().ok()
    });
    let ids: BTreeSet<i32> = ids.collect();
    assert_eq!(ids.len(), 3, "{lines:#?}");
    for id in ids {
        let process = rustix::process::Pid::from_raw(id).unwrap();
        assert!(rustix::process::test_kill_process(process).is_err());
    }
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    let position = |text| lines.iter().position(|line| line.contains(text)).unwrap();
    assert!(position("order 5: charged in") < position("B is killed"));
    (status.code(), lines)
}

/// The client, its euros and its tickets.
fn books(lines: &[String]) -> Vec<[u32; 3]> {
    let rows = lines.iter().filter_map(|line| {
        let cells = line.split_whitespace().map_while(|cell| cell.parse().ok());
        cells.collect::<Vec<_>>().try_into().ok()
    });
    rows.collect()
}

#[tokio::test]
async fn each_client_pays_once_and_a_retry_gets_the_first_ticket() {
    let (status, lines) = run(&[]).await;
    let once: Vec<_> = (1..=7).map(|client| [client, 20, 1]).collect();
    assert_eq!((status, books(&lines)), (Some(0), once), "{lines:#?}");
    let output = lines.join("\n");
    for (text, count) in [
        ("B, order 4: committed ticket 4,", 1),
        ("A, order 4: the client gets ticket 4", 1),
        ("order 7: the client gets ticket 7", 2),
        ("The books are right.", 1),
    ] {
        assert_eq!(output.matches(text).count(), count, "{output}");
    }
}

#[tokio::test]
async fn two_clients_pay_twice_without_the_attribute() {
    let (status, lines) = run(&["--without-attribute"]).await;
    let mut wrong = books(&lines);
    wrong.retain(|row| row[1..] != [20, 1]);
    let twice = vec![[4, 40, 2], [7, 40, 2]];
    assert_eq!((status, wrong), (Some(1), twice), "{lines:#?}");
    assert!(lines.iter().any(|line| line == "The books are WRONG."));
}

#[tokio::test]
async fn it_has_a_help_text_and_refuses_other_arguments() {
    let (code, help) = run_example("crash", None, &["--help"]).await;
    assert!(
        code == Some(0) && help.contains("--without-attribute"),
        "{help}"
    );
    let refused = run_example("crash", None, &["--without-lock"]).await;
    assert_eq!(refused, (Some(2), String::new()));
}
