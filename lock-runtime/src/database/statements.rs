//! The SQL statements for `lock_claims_v1`. They contain no user data, which is only passed in parameters.
//!
//! The longer ones are files in `sql/`, which describe their parameters and responses. One-line statements stay here,
//! and so do the `BEGIN` scripts, because drivers match their exact text.

use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use super::client_check::check_client;
use super::limits::RowWait;
use super::sql::expand;
use super::{Dialect, Isolation};

const POSTGRES_NOW: (&str, &str) = ("{now_ms}", include_str!("sql/postgres/shared/now_ms.sql"));

const SQLITE_NOW: (&str, &str) = ("{now_ms}", include_str!("sql/sqlite/shared/now_ms.sql"));

/// The SQL that begins a short transaction. The caller appends the value of the idle timeout.
///
/// A pool can hand out a connection with an open transaction that contains other callers' writes. The leading
/// `BEGIN; COMMIT` commits that transaction together with its settings, and causes no warning if there is none.
///
/// `lock_timeout` is short, because a statement keeps running on the server after its caller is dropped.
macro_rules! postgres_begin_short {
    () => {
        "BEGIN; COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '250ms'; SET LOCAL idle_in_transaction_session_timeout = "
    };
}

const SQLITE_BEGIN: &str = "BEGIN IMMEDIATE";

/// The statements that claim rows, end a claim and delete expired rows, in one dialect.
pub(super) struct Statements {
    pub(super) claim: String,
    /// The variant of `claim` that follows [`Dialect::begin_claim_and_body`].
    pub(super) hold: String,
    pub(super) end: String,
    pub(super) begin_sweep: &'static str,
    pub(super) sweep: String,
}

impl Statements {
    fn postgres(keys: &str) -> Self {
        let claim = include_str!("sql/postgres/claim.sql");
        let claim_ends = include_str!("sql/postgres/shared/claim_ends_ms.sql");
        let includes = |record_ends| {
            [
                ("{claim}", claim),
                ("{keys}", keys),
                ("{claim_ends_ms}", claim_ends),
                ("{record_ends_ms}", record_ends),
                POSTGRES_NOW,
            ]
        };
        let with_record = includes(include_str!("sql/postgres/shared/record_ends_ms.sql"));
        // A claim that commits by itself may never get its record.
        let includes = includes("NULL");
        Self {
            claim: expand(claim, &includes),
            hold: expand(include_str!("sql/postgres/hold.sql"), &with_record),
            end: expand(include_str!("sql/postgres/end.sql"), &includes),
            begin_sweep: concat!(
                postgres_begin_short!(),
                "'10s'; SET LOCAL synchronous_commit = off"
            ),
            sweep: expand(include_str!("sql/postgres/sweep.sql"), &includes),
        }
    }

    fn sqlite() -> Self {
        let claim = include_str!("sql/sqlite/claim.sql");
        let includes = [SQLITE_NOW];
        Self {
            claim: expand(claim, &includes),
            hold: expand(claim, &includes),
            end: expand(include_str!("sql/sqlite/end.sql"), &includes),
            begin_sweep: SQLITE_BEGIN,
            sweep: expand(include_str!("sql/sqlite/sweep.sql"), &includes),
        }
    }
}

static POSTGRES_ONE_KEY: LazyLock<Statements> =
    LazyLock::new(|| Statements::postgres(include_str!("sql/postgres/shared/one_key.sql")));

static POSTGRES: LazyLock<Statements> =
    LazyLock::new(|| Statements::postgres(include_str!("sql/postgres/shared/several_keys.sql")));

static SQLITE: LazyLock<Statements> = LazyLock::new(Statements::sqlite);

/// The statements that read or write idempotency records without changing a row's owner.
pub(super) struct ReceiptStatements {
    pub(super) lock: String,
    pub(super) write: String,
    pub(super) read: String,
    pub(super) list: String,
    pub(super) list_keys: String,
}

static POSTGRES_RECEIPTS: LazyLock<ReceiptStatements> = LazyLock::new(|| {
    let includes = [POSTGRES_NOW];
    ReceiptStatements {
        lock: expand(include_str!("sql/postgres/lock_record.sql"), &includes),
        write: expand(include_str!("sql/postgres/write_record.sql"), &includes),
        read: expand(include_str!("sql/postgres/read_record.sql"), &includes),
        list: expand(include_str!("sql/postgres/list_records.sql"), &includes),
        list_keys: expand(include_str!("sql/postgres/list_keys.sql"), &includes),
    }
});

static SQLITE_RECEIPTS: LazyLock<ReceiptStatements> = LazyLock::new(|| {
    let includes = [SQLITE_NOW];
    ReceiptStatements {
        lock: expand(include_str!("sql/sqlite/lock_record.sql"), &includes),
        write: expand(include_str!("sql/sqlite/write_record.sql"), &includes),
        read: expand(include_str!("sql/sqlite/read_record.sql"), &includes),
        list: expand(include_str!("sql/sqlite/list_records.sql"), &includes),
        list_keys: expand(include_str!("sql/sqlite/list_keys.sql"), &includes),
    }
});

pub(super) static MARK_EARLY_END: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/sqlite/mark_early_end.sql"), &[SQLITE_NOW]));

/// Returns a row if the last write of an `SQLite` connection has changed one.
pub(super) const HAS_CHANGED_ROW: &str = "SELECT CAST('-' AS BLOB) WHERE changes() > 0";

static LOWER_LOCK_TIMEOUT: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/lower_lock_timeout.sql"), &[]));

/// Returns the statements that take the table lock that every write needs, and wait for any locked index.
pub(super) fn take_table_lock() -> [&'static str; 3] {
    [
        &LOWER_LOCK_TIMEOUT,
        "LOCK TABLE lock_claims_v1 IN ROW EXCLUSIVE MODE",
        "SELECT '-'::bytea FROM pg_index WHERE indrelid = 'lock_claims_v1'::regclass AND pg_relation_size(indexrelid) < 0",
    ]
}

pub(super) static FIND_STALLED_COMMIT: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/find_stalled_commit.sql"), &[]));

pub(super) static LACKS_POLICY: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/lacks_policy.sql"), &[]));

pub(super) static HAS_ACCESS: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/has_access.sql"), &[]));

pub(super) static HAS_PRIVILEGE: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/has_privilege.sql"), &[]));

pub(super) static OWN_PRIVILEGES: LazyLock<String> =
    LazyLock::new(|| expand(include_str!("sql/postgres/own_privileges.sql"), &[]));

pub(super) const HAS_ROW_SECURITY: &str =
    "SELECT '-'::bytea FROM pg_class WHERE oid = 'lock_claims_v1'::regclass AND relrowsecurity";

/// Begins a transaction that creates the table or changes its privileges. It takes an advisory lock, because both can
/// fail if two sessions do them concurrently. The lock id is arbitrary.
pub(super) const BEGIN_TABLE_CHANGE: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_advisory_xact_lock(7815265382174950001)";

/// Tests a connection, and returns no row.
pub(super) const PING: &str = "SELECT CAST(NULL AS bytea) WHERE 1 = 0";

/// Fails with `25P01` if the connection has no open transaction.
pub(super) const PROBE_TRANSACTION: &str = "SAVEPOINT lock_runtime";

/// Sets the savepoint to which a decline rolls back.
pub(super) const BEFORE_BODY: &str = "SAVEPOINT lock_runtime_body";

pub(super) const UNDO_BODY: &str = "ROLLBACK TO SAVEPOINT lock_runtime_body";

/// Writes a row with the key $1 and the owner $2 that never expires.
pub(super) const KEEP_ROW: &str = "INSERT INTO lock_claims_v1 (key, owner, expires_ms) VALUES ($1, $2, 9000000000000000) \
    ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = excluded.expires_ms";

pub(super) const ANY_ROW: &str = "SELECT key FROM lock_claims_v1 LIMIT 1";

pub(super) const NEXT_KEY_WITH_RECORD: &str =
    "SELECT key FROM lock_claims_v1 WHERE key > $1 AND length(receipt) > 0 ORDER BY key LIMIT 1";

pub(super) const RECORD_OF_KEY: &str = "SELECT receipt FROM lock_claims_v1 WHERE key = $1";

/// Tests the `DELETE` privilege without deleting anything.
pub(super) const DELETE_NOTHING: &str = "DELETE FROM lock_claims_v1 WHERE 1 = 0";

impl Dialect {
    pub(super) fn statements(self, keys: usize) -> &'static Statements {
        match self {
            Self::Postgres if keys == 1 => &POSTGRES_ONE_KEY,
            Self::Postgres => &POSTGRES,
            Self::Sqlite => &SQLITE,
        }
    }

    pub(super) fn receipts(self) -> &'static ReceiptStatements {
        match self {
            Self::Postgres => &POSTGRES_RECEIPTS,
            Self::Sqlite => &SQLITE_RECEIPTS,
        }
    }

    /// Returns the SQL that begins one PostgreSQL transaction for both the claim and the body, and saves the user's
    /// timeouts.
    ///
    /// Drivers take static SQL, so a `RowWait::UpTo` is rounded down to a multiple of 350 ms, between 350 ms and 5.6 s.
    /// The result is longer than `lock_timeout`, and shorter than the time after which a connection counts as
    /// unresponsive.
    pub(super) fn begin_claim_and_body(
        isolation: Option<Isolation>,
        row_wait: RowWait,
    ) -> &'static str {
        const STEP_MILLIS: usize = 350;
        const MAX_STEPS: usize = 16;
        static SCRIPTS: [[OnceLock<String>; MAX_STEPS + 1]; 3] =
            [const { [const { OnceLock::new() }; MAX_STEPS + 1] }; 3];
        let (scripts, level) = match isolation {
            None => (&SCRIPTS[0], ""),
            Some(Isolation::RepeatableRead) => (&SCRIPTS[1], " ISOLATION LEVEL REPEATABLE READ"),
            Some(Isolation::Serializable) => (&SCRIPTS[2], " ISOLATION LEVEL SERIALIZABLE"),
        };
        let steps = match row_wait {
            RowWait::Minimal => 0,
            RowWait::UpTo(time) => {
                let millis = usize::try_from(time.as_millis()).unwrap_or(usize::MAX);
                (millis / STEP_MILLIS).clamp(1, MAX_STEPS)
            }
        };
        scripts[steps].get_or_init(|| {
            let timeouts = match steps * STEP_MILLIS {
                0 => "SET LOCAL lock_timeout = '5ms'".to_owned(),
                millis => format!("SET LOCAL lock_timeout = '250ms'; SET LOCAL statement_timeout = '{millis}ms'"),
            };
            format!(
                "BEGIN; COMMIT; BEGIN{level}; \
                 SELECT set_config('lock_runtime.lock_timeout', current_setting('lock_timeout'), true), \
                 set_config('lock_runtime.statement_timeout', current_setting('statement_timeout'), true); \
                 SET LOCAL idle_in_transaction_session_timeout = '60s'; SET LOCAL lock_runtime.transaction = 'open'; {timeouts}{}",
                check_client!()
            )
        })
    }

    /// Returns the SQL that begins the transaction for a claim or another write to the table. If the process freezes,
    /// PostgreSQL ends the transaction after `ttl`, rounded up to whole seconds and capped at one minute.
    pub(super) fn begin_claim(self, ttl: Duration) -> &'static str {
        const MAX_SECONDS: usize = 60;
        static SCRIPTS: [OnceLock<String>; MAX_SECONDS] = [const { OnceLock::new() }; MAX_SECONDS];
        if self == Self::Sqlite {
            return SQLITE_BEGIN;
        }
        let seconds = usize::try_from(ttl.as_millis().div_ceil(1000));
        let seconds = seconds.unwrap_or(MAX_SECONDS).clamp(1, MAX_SECONDS);
        SCRIPTS[seconds - 1].get_or_init(|| format!("{}'{seconds}s'", postgres_begin_short!()))
    }

    /// Returns the SQL that commits the claim and begins the body's transaction, or `None` if the two share one
    /// transaction.
    ///
    /// This commit does not wait for the disk. If a crash loses it, the row has its previous owner, so the body cannot
    /// commit.
    ///
    /// The `lock_runtime.transaction` setting is local to the transaction, so the `end` statement writes no idempotency
    /// record if the body ends the transaction itself.
    pub(super) fn begin_body(self, isolation: Option<Isolation>) -> Option<&'static str> {
        macro_rules! begin {
            ($level:literal) => {
                Some(concat!(
                    "SET LOCAL synchronous_commit = off; COMMIT; BEGIN",
                    $level,
                    "; SET LOCAL lock_runtime.transaction = 'open'",
                    check_client!()
                ))
            };
        }
        match (self, isolation) {
            (Self::Sqlite, _) => None,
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
