//! Compares the expanded statements with their formatted snapshots in `docs/design/sql`. Set `EXPANSIONS=overwrite` to update
//! the snapshots.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use sqlformat::{FormatOptions, QueryParams};

use super::*;

const HEADER: &str = "\
-- The statements that read and write lock_claims_v1, formatted for reading. A test generates this file.
-- lock-runtime/src/database/statements.rs explains each statement, its parameters and its response.
-- Timeouts are shown for a `ttl` of 8 s and a `wait` of 5 s, with the default isolation level.
";

/// The statements of a dialect with their titles, in the order in which a call sends them.
fn titled(dialect: Dialect) -> Vec<(&'static str, &'static str)> {
    let (one, several) = (dialect.statements(1), dialect.statements(2));
    let receipts = dialect.receipts();
    let mut all = vec![
        (
            "Begin the claim",
            dialect.begin_claim(Duration::from_secs(8)),
        ),
        ("Claim a key", one.claim),
    ];
    all.extend(
        dialect
            .begin_body(None)
            .map(|begin| ("Commit the claim, and begin the body's transaction", begin)),
    );
    all.push(("End the claim, just before COMMIT", one.end));
    if dialect == Dialect::Postgres {
        let row_wait = RowWait::UpTo(Duration::from_secs(5));
        all.extend([
            ("Claim several keys", several.claim),
            ("End the claim of several keys", several.end),
            (
                "With `redis = optional`: begin one transaction for the claim and the body",
                Dialect::begin_claim_and_body(None, row_wait),
            ),
            ("With `redis = optional`: claim a key", one.hold),
            ("With `redis = optional`: claim several keys", several.hold),
        ]);
        all.extend(TAKE_TABLE_LOCK.map(|step| ("Check whether the table is locked", step)));
    }
    all.extend([
        ("Lock the row of an idempotency record", receipts.lock),
        ("Write an idempotency record", receipts.write),
        ("Read an idempotency record", receipts.read),
        ("List in-doubt markers and job runs", receipts.list),
        ("Begin to delete expired rows", one.begin_sweep),
        ("Delete expired rows", one.sweep),
    ]);
    all
}

fn check_snapshot(dialect: Dialect, file: &str, syntax: sqlformat::Dialect) {
    let options = FormatOptions {
        dialect: syntax,
        max_inline_block: 90,
        max_inline_arguments: Some(90),
        max_inline_top_level: Some(90),
        ..FormatOptions::default()
    };
    let mut expanded = HEADER.to_owned();
    for (title, statement) in titled(dialect) {
        let formatted = sqlformat::format(statement, &QueryParams::None, &options);
        let without_spaces = |sql: &str| sql.split_whitespace().collect::<String>();
        assert_eq!(without_spaces(&formatted), without_spaces(statement));
        writeln!(expanded, "\n-- {title}\n{formatted};").unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs/design/sql")
        .join(file);
    if std::env::var_os("EXPANSIONS").is_some_and(|value| value == "overwrite") {
        fs::write(&path, &expanded).unwrap();
    }
    let snapshot = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        expanded == snapshot,
        "docs/design/sql/{file} differs from:\n{expanded}"
    );
}

#[test]
fn the_postgres_snapshot_is_current() {
    check_snapshot(
        Dialect::Postgres,
        "postgres.sql",
        sqlformat::Dialect::PostgreSql,
    );
}

#[test]
fn the_sqlite_snapshot_is_current() {
    check_snapshot(Dialect::Sqlite, "sqlite.sql", sqlformat::Dialect::Generic);
}
