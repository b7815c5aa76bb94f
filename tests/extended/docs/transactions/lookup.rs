//! The runbook's queries show what happened to a payment.

use super::with_prefix;
use crate::transactions::*;
use lock_runtime::distributed_lock;
use std::process::Command;

/// Declines a note that starts with "no".
#[distributed_lock(key = "debit:{customer}:account", once_per = "debit:{customer}:request-{id}", database = db, transaction = _tx)]
async fn pay(
    db: &PgPool,
    customer: &str,
    id: u32,
    note: &str,
) -> Result<Result<String, String>, LockError> {
    let outcome = if note.starts_with("no") { Err } else { Ok };
    Ok(outcome(note.to_owned()))
}

/// Runs one of the section's commands as a user who may only read, and returns each row's columns.
fn look_up(postgres: &Postgres, variable: &str, value: &str) -> Vec<[String; 4]> {
    let runbook = include_str!("../../../../deploy/runbook.md");
    let (_, section) = runbook
        .split_once("## Find out what happened to a payment")
        .unwrap();
    let mut blocks = section.split("```sh\n").skip(1);
    let block = blocks.find(|block| block.contains(&format!("${variable}")));
    let (script, _) = block.unwrap().split_once("```").unwrap();

    let client = postgres.client();
    let psql = r#"psql() { "$PSQL" --no-psqlrc --no-align --tuples-only "$@"; }"#;
    let output = Command::new("sh")
        .args(["-c", &format!("{psql}\n{script}")])
        .env("PSQL", client.get_program())
        .env("DATABASE_URL", postgres.url())
        .env("PGOPTIONS", "-c default_transaction_read_only=on")
        .env(variable, value)
        .output()
        .unwrap();
    assert!(output.stderr.is_empty(), "{output:?}");

    let columns = |line: &str| Vec::from_iter(line.split('|').map(str::to_owned));
    let text = String::from_utf8(output.stdout).unwrap();
    let rows = text.lines().map(|line| columns(line).try_into().unwrap());
    rows.collect()
}

fn keys_of(postgres: &Postgres, customer: &str) -> Vec<String> {
    let rows = look_up(postgres, "CUSTOMER", customer);
    let mut keys: Vec<_> = rows.into_iter().map(|[key, ..]| key).collect();
    keys.sort();
    keys
}

#[tokio::test]
async fn each_kind_of_record_is_shown_until_it_expires() {
    let (postgres, db) = start().await;
    let locks = with_prefix("shop:");
    for (id, note) in [(1, "für \0 dich"), (2, "no money"), (3, "old")] {
        let outcome = locks.scope(pay(&db, "7", id, note)).await.unwrap();
        assert_eq!(outcome.is_err(), id == 2);
    }
    postgres.query(
        "UPDATE lock_claims_v1 SET receipt_ends_ms = 1 WHERE key = 'shop:debit:7:request-3'",
    );

    let card = |key| locks.lock(key).remember(HOUR).database(db.clone());
    let too_large = card("debit:7:large").run(async |_| Ok::<_, ()>("x".repeat(100_000)));
    too_large.await.unwrap().unwrap();
    let in_doubt = card("debit:7:marked").run(async |lease| {
        lease.point_of_no_return().await.unwrap();
        Err::<u32, _>(())
    });
    in_doubt.await.unwrap().unwrap_err();

    let expected = [
        ("shop:debit:7:large", "novalue", ""),
        ("shop:debit:7:marked", "mark", ""),
        (
            "shop:debit:7:request-1",
            "result",
            r#"{"Ok":"für \u0000 dich"}"#,
        ),
        ("shop:debit:7:request-2", "result", r#"{"Err":"no money"}"#),
    ];
    let all = look_up(&postgres, "CUSTOMER", "7");
    assert_eq!(all.len(), expected.len(), "{all:?}");
    for (key, kind, json) in expected {
        let [row] = &look_up(&postgres, "KEY", key)[..] else {
            panic!("{key} does not have one row");
        };
        assert_eq!(row[..3], [key, kind, json]);
        assert!(all.contains(row), "{row:?} is not in {all:?}");

        let days = format!(
            "SELECT round(extract(epoch FROM '{}' - now()) / 86400)",
            row[3]
        );
        assert_eq!(
            postgres.query(&days),
            if kind == "result" { "365" } else { "0" }
        );
    }
    for key in [
        "shop:debit:7:request-3",
        "shop:debit:7:account",
        "lock-runtime:prefix:shop:",
    ] {
        assert_eq!(look_up(&postgres, "KEY", key).len(), 0, "{key}");
    }
}

#[tokio::test]
async fn a_customer_matches_only_their_own_keys() {
    let (postgres, db) = start().await;
    let locks = with_prefix("shop:");
    let customers = [
        "7",
        "70",
        "7%",
        "7_",
        "%",
        "o'brien",
        "'; SELECT 1; --",
        "$(id) `id`",
        "müller",
        r"a\b",
    ];
    for customer in customers {
        let paid = locks.scope(pay(&db, customer, 1, "paid")).await;
        paid.unwrap().unwrap();
    }

    for customer in customers {
        let key = format!("shop:debit:{customer}:request-1");
        assert_eq!(keys_of(&postgres, customer), [&*key]);
        assert_eq!(look_up(&postgres, "KEY", &key).len(), 1, "{key}");
    }

    // PostgreSQL's text cannot hold this key, but its record is still shown.
    let odd = locks.lock("debit:8:\0").remember(HOUR).database(db);
    odd.run(async |_| Ok::<_, ()>(1)).await.unwrap().unwrap();
    assert_eq!(keys_of(&postgres, "8"), [""]);
}
