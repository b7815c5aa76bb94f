//! The table, and all statements. Times are milliseconds since 1970, by the clock of the database.

use super::failure::Cause;
use super::{Database, DatabaseError, Dialect, Isolation, Session};

/// Creates the table, in PostgreSQL and in SQLite. Copy it into a migration, or call [`create_table`].
///
/// The user of the service needs `SELECT`, `INSERT`, `UPDATE` and `DELETE` on it.
pub const CREATE_TABLE: &str = concat!(
    "CREATE TABLE IF NOT EXISTS lock_claims_v1 (key BYTEA PRIMARY KEY, owner BYTEA NOT NULL, receipt BYTEA,\n",
    "    receipt_ends_ms BIGINT NOT NULL DEFAULT 0, expires_ms BIGINT NOT NULL DEFAULT 0);\n",
    "CREATE INDEX IF NOT EXISTS lock_claims_v1_expires ON lock_claims_v1 (expires_ms);",
);

/// Creates the table if it is missing. Many replicas can call this at once. If the table exists, this changes nothing, and needs
/// no permission to create one.
///
/// # Errors
///
/// The error of the database.
pub async fn create_table(database: &impl Database) -> Result<(), DatabaseError> {
    /// Each attempt waits for the busy timeout of SQLite.
    const ATTEMPTS: usize = 5;
    let mut session = database.connect().await?;
    let probe = "SELECT owner FROM lock_claims_v1 WHERE 1 = 0";
    for _ in 0..ATTEMPTS {
        let created = match session.query(probe, &[]).await {
            Err(error) if Cause::of(&error) == Cause::NoTable => create(&mut session).await,
            found => found.map(drop),
        };
        match created {
            Err(error) if Cause::of(&error) == Cause::Locked => {}
            Err(mut error) if Cause::of(&error) == Cause::NoPermission => {
                error.message.push_str("; put `transaction::CREATE_TABLE` into a migration, and run `GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1` for this user");
                return Err(error);
            }
            created => return created,
        }
    }
    create(&mut session).await
}

async fn create(session: &mut impl Session) -> Result<(), DatabaseError> {
    let begin = match session.dialect() {
        // `IF NOT EXISTS` alone fails if two sessions run it at once. The number is arbitrary.
        Dialect::Postgres => {
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(7815265382174950001)"
        }
        Dialect::Sqlite => "BEGIN IMMEDIATE",
    };
    session.begin(begin).await?;
    let mut rest = CREATE_TABLE;
    while let Some((statement, after)) = rest.split_once(';') {
        session.query(statement, &[]).await?;
        rest = after;
    }
    session.commit().await
}

/// What a row has as its owner after a commit.
pub(super) const ENDED: &[u8] = b"ended";

/// The statements of one dialect.
pub(super) struct Statements {
    /// Takes the key, the owner, and for how many milliseconds it may wait. Returns the remaining milliseconds of the receipt, a
    /// space and the receipt, or `-`. The row stays for a week. That time is rounded up to an hour, so its index rarely changes.
    pub(super) claim: &'static str,
    /// Takes the key, the owner, the receipt or nothing, and its milliseconds. Returns [`ENDED`] if the owner was still ours.
    ///
    /// It is an upsert, because an `UPDATE` takes predicate locks under `SERIALIZABLE`. Then unrelated keys would fail.
    pub(super) end: &'static str,
    pub(super) begin_sweep: &'static str,
    /// Deletes some expired rows, and returns a row if there were any.
    pub(super) sweep: &'static str,
}

macro_rules! postgres_now {
    () => {
        "(extract(epoch FROM statement_timestamp()) * 1000)::bigint"
    };
}

macro_rules! sqlite_now {
    () => {
        "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)"
    };
}

/// A claim does not wait for the disk. If it is lost in a crash, its transaction cannot end.
const POSTGRES: Statements = Statements {
    claim: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) SELECT $1::bytea, $2::bytea, (",
        postgres_now!(),
        " / 3600000 + 169) * 3600000 ",
        "FROM (SELECT set_config('synchronous_commit', 'off', true), set_config('lock_timeout', encode($3, 'escape'), true)) AS settings ",
        "ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms) ",
        "RETURNING CASE WHEN receipt_ends_ms > ",
        postgres_now!(),
        " THEN convert_to((receipt_ends_ms - ",
        postgres_now!(),
        ") || ' ', 'UTF8') || receipt ",
        "ELSE '-'::bytea END",
    ),
    end: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner) VALUES ($1, 'missing') ON CONFLICT (key) DO UPDATE SET owner = 'ended', ",
        "receipt = CASE WHEN length($3::bytea) > 0 THEN $3 ELSE claim.receipt END, ",
        "receipt_ends_ms = CASE WHEN length($3) > 0 THEN ",
        postgres_now!(),
        " + encode($4, 'escape')::bigint ELSE claim.receipt_ends_ms END, ",
        "expires_ms = GREATEST(claim.expires_ms, ",
        postgres_now!(),
        " + encode($4, 'escape')::bigint) ",
        "WHERE claim.owner = $2 AND current_setting('lock_runtime.is_open', true) = 'yes' RETURNING owner",
    ),
    begin_sweep: "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off",
    sweep: concat!(
        "DELETE FROM lock_claims_v1 WHERE key = ANY (ARRAY(SELECT key FROM lock_claims_v1 WHERE expires_ms < ",
        postgres_now!(),
        " ORDER BY expires_ms LIMIT 256 FOR UPDATE SKIP LOCKED)) RETURNING '-'::bytea",
    ),
};

/// SQLite has its own timeout for a claim, so the third parameter is only mentioned.
const SQLITE: Statements = Statements {
    claim: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) SELECT $1, $2, (",
        sqlite_now!(),
        " / 3600000 + 169) * 3600000 WHERE $3 IS NOT NULL ",
        "ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = MAX(claim.expires_ms, excluded.expires_ms) ",
        "RETURNING CAST(CASE WHEN receipt_ends_ms > ",
        sqlite_now!(),
        " THEN (receipt_ends_ms - ",
        sqlite_now!(),
        ") || ' ' || receipt ELSE '-' END AS BLOB)",
    ),
    end: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner) VALUES ($1, CAST('missing' AS BLOB)) ON CONFLICT (key) DO UPDATE SET owner = CAST('ended' AS BLOB), ",
        "receipt = CASE WHEN length($3) > 0 THEN $3 ELSE claim.receipt END, ",
        "receipt_ends_ms = CASE WHEN length($3) > 0 THEN ",
        sqlite_now!(),
        " + CAST($4 AS INTEGER) ELSE claim.receipt_ends_ms END, ",
        "expires_ms = MAX(claim.expires_ms, ",
        sqlite_now!(),
        " + CAST($4 AS INTEGER)) ",
        "WHERE claim.owner = $2 RETURNING CAST(owner AS BLOB)",
    ),
    begin_sweep: "BEGIN IMMEDIATE",
    sweep: concat!(
        "DELETE FROM lock_claims_v1 WHERE key IN (SELECT key FROM lock_claims_v1 WHERE expires_ms < ",
        sqlite_now!(),
        " ORDER BY expires_ms LIMIT 256) RETURNING CAST('-' AS BLOB)",
    ),
};

/// Gives a row another owner inside the transaction. SQLite rolls back after some errors, and later statements then commit one by
/// one. Such a rollback restores the first owner, so no receipt is written. Takes the key and both owners.
pub(super) const SQLITE_ENTER: &str = "UPDATE lock_claims_v1 SET owner = $3 WHERE key = $1 AND owner = $2 RETURNING CAST(owner AS BLOB)";

impl Dialect {
    pub(super) fn statements(self) -> &'static Statements {
        match self {
            Self::Postgres => &POSTGRES,
            Self::Sqlite => &SQLITE,
        }
    }

    /// The setting ends with the transaction. So no receipt is written if the function has ended the transaction itself.
    pub(super) fn begin(self, isolation: Option<Isolation>) -> &'static str {
        macro_rules! begin {
            ($level:literal) => {
                concat!("BEGIN", $level, "; SET LOCAL lock_runtime.is_open = 'yes'")
            };
        }
        match (self, isolation) {
            (Self::Sqlite, _) => "BEGIN IMMEDIATE",
            (Self::Postgres, None) => begin!(""),
            (Self::Postgres, Some(Isolation::RepeatableRead)) => {
                begin!(" ISOLATION LEVEL REPEATABLE READ")
            }
            (Self::Postgres, Some(Isolation::Serializable)) => {
                begin!(" ISOLATION LEVEL SERIALIZABLE")
            }
        }
    }
}
