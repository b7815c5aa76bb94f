//! The file, which is stored format 10.

use super::*;

/// Version 0.5.0 has written this, so never update it.
const FORMAT_10: &str = r#"{
  "entries": {
    "replay-debit:1": {
      "locks": [
        "wallet"
      ],
      "record": "1 result 79adbf2af50bb3e14a6ab7e75467a631ea03e1c5529430fbe81dba7fd968479d {\"Ok\":70}"
    },
    "replay-job:sweep": {
      "locks": []
    }
  },
  "version": 1
}
"#;

#[distributed_lock(key = "replay-job:sweep", cron = "0 3 * * *", max_hold = "1m")]
async fn sweep() -> Result<(), Error> {
    Ok(())
}

async fn calls(db: &SqlitePool) -> Result<(), Error> {
    sweep().await?;
    one_debit(db).await
}

fn with_text(text: &str) -> Recording {
    let recording = Recording::new();
    std::fs::create_dir(recording.path.parent().unwrap()).unwrap();
    std::fs::write(&recording.path, text).unwrap();
    recording
}

#[tokio::test]
async fn it_is_written_sorted_and_read_as_editors_save_it() {
    assert_eq!(Recording::of(calls).await.text().unwrap(), FORMAT_10);

    let from_windows = format!("\u{feff}{}", FORMAT_10.replace('\n', "\r\n"));
    for text in [FORMAT_10, &from_windows] {
        let recording = with_text(text);
        assert_eq!(recording.run(calls).await, None);
        assert_eq!(recording.text().unwrap(), text);
    }
}

#[tokio::test]
async fn a_call_gets_the_recorded_result_which_a_later_addition_keeps() {
    let recording = with_text(&FORMAT_10.replace(":70}", ":55}"));
    let with_another = async |db: &SqlitePool| {
        calls(db).await?;
        assert_eq!(debit(db, 1, 30).await?, 55);
        debit(db, 2, 40).await.map(drop)
    };

    recording.assert_adds(with_another).await;
    assert!(recording.text().unwrap().contains(":55}"));
}

#[tokio::test]
async fn only_a_missing_file_counts_as_empty() {
    let edited = |old, new| FORMAT_10.replacen(old, new, 1);
    for (text, cause) in [
        (String::new(), "EOF"),
        (edited("{", "<<<<<<< HEAD\n{"), "line 1"),
        ("[]".to_owned(), "`entries`"),
        (edited(": 1\n", ": 2\n"), "a later release"),
        (edited("{", r#"{"note": 1,"#), "its fields"),
        (
            edited("\"record\"", "\"result\""),
            "`replay-debit:1` is invalid",
        ),
        (edited("1 result", "1 mark"), "`replay-debit:1` is invalid"),
        (edited("[]", "[7]"), "`replay-job:sweep` is invalid"),
    ] {
        let parts = ["cannot read", "payments.replay.json", cause];
        with_text(&text).assert_fails(calls, &parts).await;
    }

    let folder = Recording::new();
    std::fs::create_dir_all(&folder.path).unwrap();
    folder
        .assert_fails(calls, &["cannot read", "directory"])
        .await;
}
