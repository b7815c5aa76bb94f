//! The file, which is stored format 12, or format 10 in its first version.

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

/// Version 0.6.0 has written this, so never update it.
const FORMAT_12: &str = r#"{
  "entries": {
    "replay-debit:1": {
      "locks": [
        "wallet"
      ],
      "locks_of_every_call": [
        "wallet"
      ],
      "record": "1 result 79adbf2af50bb3e14a6ab7e75467a631ea03e1c5529430fbe81dba7fd968479d {\"Ok\":70}",
      "remember_ms": 31536000000
    },
    "replay-job:sweep": {
      "locks": [],
      "locks_of_every_call": [],
      "schedule": "cron 0 3 * * * in UTC"
    },
    "replay-plain": {
      "locks": [],
      "plain_lock": true
    }
  },
  "version": 2
}
"#;

#[distributed_lock(key = "replay-job:sweep", cron = "0 3 * * *", max_hold = "1m")]
async fn sweep() -> Result<(), Error> {
    Ok(())
}

async fn calls(db: &SqlitePool) -> Result<(), Error> {
    sweep().await?;
    lock_runtime::installed()?
        .lock("replay-plain")
        .run(async |_| ())
        .await?;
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
    assert_eq!(Recording::of(calls).await.text().unwrap(), FORMAT_12);

    let from_windows = format!("\u{feff}{}", FORMAT_12.replace('\n', "\r\n"));
    for text in [FORMAT_12, &from_windows] {
        let recording = with_text(text);
        assert_eq!(recording.run(calls).await, None);
        assert_eq!(recording.text().unwrap(), text);
    }
}

#[tokio::test]
async fn the_first_version_is_checked_and_then_gains_the_new_facts() {
    let recording = with_text(FORMAT_10);
    recording
        .assert_fails(one_debit, &["or used `replay-job:sweep`"])
        .await;

    recording.assert_adds(calls).await;
    assert_eq!(recording.text().unwrap(), FORMAT_12);
}

#[tokio::test]
async fn a_bad_merge_is_refused() {
    let sweep = r#"    "replay-job:sweep": {"#;
    let edited = |new: String| FORMAT_12.replacen(sweep, &new, 1);
    let conflict = edited(format!(
        "<<<<<<< HEAD\n{sweep}\n=======\n    \"other\": {{\n>>>>>>> branch"
    ));
    let repeated_entry = edited(format!(
        r#""replay-debit:1": {{"locks": ["}}\""]}}, {sweep}"#
    ));
    let repeated_field = edited(format!(r#"{sweep} "locks": ["ledger"],"#));
    for (text, cause) in [
        (conflict.replace('\n', "\r\n"), "a merge conflict"),
        (conflict, "a merge conflict"),
        (repeated_entry, "replay-debit:1 twice"),
        (repeated_field, "a field twice"),
    ] {
        with_text(&text)
            .assert_fails(calls, &[cause, "the entries of both sides"])
            .await;
    }
}

#[tokio::test]
async fn invisible_characters_are_escaped() {
    #[distributed_lock(key = "lock:{id}", once_per = "replay-text:{id}", database = db, transaction = _tx)]
    async fn pay(db: &SqlitePool, id: &str) -> Result<String, LockError> {
        Ok(id.to_owned())
    }

    let calls = async |db: &SqlitePool| pay(db, "ключ\u{202e}\u{e0041}").await.map(drop);
    let text = Recording::of(calls).await.text().unwrap();
    assert_eq!(text.matches(r"ключ\u202e\udb40\udc41").count(), 4, "{text}");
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
        (edited("{", "{,"), "line 1"),
        (
            edited("[]", r#"[], "remember_ms": "1h""#),
            "`replay-job:sweep` is invalid",
        ),
        ("[]".to_owned(), "`entries`"),
        (edited(": 1\n", ": 3\n"), "a later release"),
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
