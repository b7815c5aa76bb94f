//! The SQL statements for `lock_claims_v1`. They contain no user data, which is only passed in parameters.

use std::sync::OnceLock;
use std::time::Duration;

use super::limits::RowWait;
use super::{Dialect, Isolation};

/// The statements that claim rows, end a claim and delete expired rows, in one dialect.
///
/// In PostgreSQL, the *keys* parameter is a comma-separated list of hex-encoded keys. In SQLite, it is a single key.
pub(super) struct Statements {
    /// Claims the rows by writing a new owner. Takes the keys, the owner, and the key whose idempotency record to
    /// return.
    ///
    /// Returns `<table id> <now in ms> <remaining ms> <record>`, or `<table id> <now in ms> -` without an unexpired
    /// record. In SQLite, the response is empty for the call's other keys.
    ///
    /// A row is kept for at least a week. Its expiry is rounded up to the hour, so that its index entry rarely changes.
    pub(super) claim: &'static str,
    /// The variant of `claim` that follows [`Dialect::begin_claim_and_body`]. In PostgreSQL, it also takes the
    /// transaction's idle timeout in milliseconds, and restores the user's `lock_timeout` and `statement_timeout` once
    /// all rows are locked.
    pub(super) hold: &'static str,
    /// Ends the claim and writes the idempotency record. Takes the keys, the record's key, the record (empty for none),
    /// its TTL in milliseconds, and the owner.
    ///
    /// Returns `<number of rows that still had this owner> <table id>`, followed by `open` if the body's transaction is
    /// still open. SQLite returns no row if the owner has changed.
    ///
    /// In PostgreSQL, a row is not counted if the write would replace a result that a function without `transaction`
    /// has stored since the claim. An in-doubt marker is replaced, because this transaction may be recording the side
    /// effect that is in doubt.
    ///
    /// PostgreSQL uses an upsert, because under `SERIALIZABLE` an `UPDATE` takes predicate locks that make unrelated
    /// keys fail.
    pub(super) end: &'static str,
    pub(super) begin_sweep: &'static str,
    /// Deletes up to 256 expired rows, and returns a row if there were any.
    pub(super) sweep: &'static str,
}

macro_rules! postgres_now {
    () => {
        "(extract(epoch FROM statement_timestamp()) * 1000)::bigint"
    };
}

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

macro_rules! sqlite_now {
    () => {
        "CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER)"
    };
}

macro_rules! postgres_claim {
    ($keys:literal) => {
        concat!(
            "WITH claimed AS (INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) SELECT decode(hex, 'hex'), $2::bytea, (",
            postgres_now!(),
            " / 3600000 + 169) * 3600000",
            $keys,
            "ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms) ",
            "RETURNING key, receipt, receipt_ends_ms - ",
            postgres_now!(),
            " AS life) SELECT convert_to('lock_claims_v1'::regclass::oid || ' ' || ",
            postgres_now!(),
            " || ' ', 'UTF8') || ",
            "CASE WHEN life > 0 THEN convert_to(life || ' ', 'UTF8') || receipt ELSE '-' END FROM claimed WHERE key = $3",
        )
    };
}

macro_rules! postgres {
    ($keys:literal) => {
        Statements {
            claim: postgres_claim!($keys),
            hold: concat!(
                postgres_claim!($keys),
                " AND (SELECT count(*) || set_config('lock_timeout', current_setting('lock_runtime.lock_timeout'), true) ",
                "|| set_config('statement_timeout', current_setting('lock_runtime.statement_timeout'), true) ",
                "|| set_config('idle_in_transaction_session_timeout', encode($4, 'escape'), true) ",
                "|| set_config('tcp_user_timeout', encode($4, 'escape'), true) FROM claimed) IS NOT NULL",
            ),
            end: concat!(
                "WITH ended AS (INSERT INTO lock_claims_v1 AS claim (key, owner) SELECT decode(hex, 'hex'), 'missing'",
                $keys,
                "ON CONFLICT (key) DO UPDATE SET owner = 'ended', ",
                "receipt = CASE WHEN claim.key = $2 AND length($3::bytea) > 0 THEN $3 ELSE claim.receipt END, ",
                "receipt_ends_ms = CASE WHEN claim.key = $2 AND length($3) > 0 THEN ",
                postgres_now!(),
                " + encode($4, 'escape')::bigint ELSE claim.receipt_ends_ms END, ",
                "expires_ms = CASE WHEN claim.key = $2 THEN GREATEST(claim.expires_ms, ",
                postgres_now!(),
                " + encode($4, 'escape')::bigint) ELSE claim.expires_ms END ",
                "WHERE claim.owner = $5 AND current_setting('lock_runtime.transaction', true) = 'open' ",
                "AND (claim.key = $2 AND length($3) > 0 AND substr(claim.receipt, 1, 8) IN ('1 result', '1 novalu') AND claim.receipt_ends_ms > ",
                postgres_now!(),
                ") IS NOT TRUE RETURNING owner) ",
                "SELECT convert_to(concat_ws(' ', count(*), 'lock_claims_v1'::regclass::oid, current_setting('lock_runtime.transaction', true)), 'UTF8') ",
                "FROM ended WHERE owner = 'ended'",
            ),
            begin_sweep: concat!(
                postgres_begin_short!(),
                "'10s'; SET LOCAL synchronous_commit = off"
            ),
            sweep: concat!(
                "DELETE FROM lock_claims_v1 WHERE key = ANY (ARRAY(SELECT key FROM lock_claims_v1 WHERE expires_ms < ",
                postgres_now!(),
                " ORDER BY expires_ms LIMIT 256 FOR UPDATE SKIP LOCKED)) RETURNING '-'::bytea",
            ),
        }
    };
}

/// The PostgreSQL statements for several keys. They lock rows in key order, so two claims cannot deadlock.
const POSTGRES: Statements = postgres!(
    " FROM unnest(string_to_array(encode($1, 'escape'), ',')) WITH ORDINALITY AS keys (hex, place) ORDER BY place "
);

/// The PostgreSQL statements for a single key, which are faster than unnesting a one-element list.
const POSTGRES_ONE_KEY: Statements =
    postgres!(" FROM (SELECT encode($1, 'escape')) AS keys (hex) ");

/// The SQLite statements. The claim is part of the body's transaction, so an early rollback restores the previous
/// owner, and `end` then returns no row.
const SQLITE: Statements = Statements {
    claim: SQLITE_CLAIM,
    hold: SQLITE_CLAIM,
    end: concat!(
        "UPDATE lock_claims_v1 SET owner = CAST('ended' AS BLOB), ",
        "receipt = CASE WHEN $1 = $2 AND length($3) > 0 THEN $3 ELSE receipt END, ",
        "receipt_ends_ms = CASE WHEN $1 = $2 AND length($3) > 0 THEN ",
        sqlite_now!(),
        " + CAST($4 AS INTEGER) ELSE receipt_ends_ms END, ",
        "expires_ms = CASE WHEN $1 = $2 THEN MAX(expires_ms, ",
        sqlite_now!(),
        " + CAST($4 AS INTEGER)) ELSE expires_ms END ",
        "WHERE key = $1 AND owner = $5 RETURNING CAST('1 main open' AS BLOB)",
    ),
    begin_sweep: SQLITE_BEGIN,
    sweep: concat!(
        "DELETE FROM lock_claims_v1 WHERE key IN (SELECT key FROM lock_claims_v1 WHERE expires_ms < ",
        sqlite_now!(),
        " ORDER BY expires_ms LIMIT 256) RETURNING CAST('-' AS BLOB)",
    ),
};

const SQLITE_CLAIM: &str = concat!(
    "INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) VALUES ($1, $2, (",
    sqlite_now!(),
    " / 3600000 + 169) * 3600000) ",
    "ON CONFLICT (key) DO UPDATE SET owner = excluded.owner, expires_ms = MAX(claim.expires_ms, excluded.expires_ms) ",
    "RETURNING CAST(CASE WHEN key <> $3 THEN '' ELSE 'main ' || ",
    sqlite_now!(),
    " || ' ' || CASE WHEN receipt_ends_ms > ",
    sqlite_now!(),
    " THEN (receipt_ends_ms - ",
    sqlite_now!(),
    ") || ' ' || receipt ELSE '-' END END AS BLOB)",
);

const SQLITE_BEGIN: &str = "BEGIN IMMEDIATE";

/// The statements that read or write idempotency records without changing a row's owner. They return a record as
/// `<remaining ms> <record>`, even if it has expired.
pub(super) struct ReceiptStatements {
    /// Locks the row of the given key. Returns `<now in ms> <remaining ms> <record>`, or `<now in ms> -` without a
    /// record.
    ///
    /// This is an upsert, so it also waits for a newly inserted row that is not committed yet.
    pub(super) lock: &'static str,
    /// Writes an idempotency record. Takes the record, its expiry as Unix time in milliseconds, and the key.
    pub(super) write: &'static str,
    /// Returns the idempotency record of the given key, or no row if there is none.
    pub(super) read: &'static str,
    /// Reads a page of up to 2,000 rows, starting at the given key. Returns a comma-separated list: the page's last
    /// key, and then an entry for each in-doubt marker and job run. An entry is the key and its record, separated by a
    /// space. Keys and records are hex-encoded.
    ///
    /// The key range has no upper bound, because without statistics, PostgreSQL would then sort the whole range for
    /// each page.
    pub(super) list: &'static str,
}

macro_rules! postgres_record {
    () => {
        concat!(
            "convert_to(receipt_ends_ms - ",
            postgres_now!(),
            " || ' ', 'UTF8') || receipt"
        )
    };
}

const POSTGRES_RECEIPTS: ReceiptStatements = ReceiptStatements {
    lock: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) VALUES ($1, 'none', (",
        postgres_now!(),
        " / 3600000 + 169) * 3600000) ON CONFLICT (key) DO UPDATE SET expires_ms = GREATEST(claim.expires_ms, excluded.expires_ms) ",
        "RETURNING convert_to(",
        postgres_now!(),
        " || ' ', 'UTF8') || coalesce(",
        postgres_record!(),
        ", '-')",
    ),
    write: concat!(
        "UPDATE lock_claims_v1 SET receipt = $1, receipt_ends_ms = encode($2, 'escape')::bigint, ",
        "expires_ms = GREATEST(expires_ms, encode($2, 'escape')::bigint) WHERE key = $3 RETURNING '-'::bytea",
    ),
    read: concat!(
        "SELECT ",
        postgres_record!(),
        " FROM lock_claims_v1 WHERE key = $1 AND receipt IS NOT NULL",
    ),
    list: concat!(
        "WITH page AS (SELECT key, CASE WHEN substr(receipt, 1, 6) IN ('1 mark', '1 run ') THEN ",
        postgres_record!(),
        " END AS answer FROM lock_claims_v1 WHERE key >= $1 ORDER BY key LIMIT 2000) ",
        "SELECT convert_to(concat_ws(',', (SELECT encode(key, 'hex') FROM page ORDER BY key DESC LIMIT 1), ",
        "string_agg(encode(key, 'hex') || ' ' || encode(answer, 'hex'), ',')), 'UTF8') FROM page",
    ),
};

macro_rules! sqlite_record {
    () => {
        concat!("(receipt_ends_ms - ", sqlite_now!(), ") || ' ' || receipt")
    };
}

const SQLITE_RECEIPTS: ReceiptStatements = ReceiptStatements {
    lock: concat!(
        "INSERT INTO lock_claims_v1 AS claim (key, owner, expires_ms) VALUES ($1, CAST('none' AS BLOB), (",
        sqlite_now!(),
        " / 3600000 + 169) * 3600000) ON CONFLICT (key) DO UPDATE SET expires_ms = MAX(claim.expires_ms, excluded.expires_ms) ",
        "RETURNING CAST(",
        sqlite_now!(),
        " || ' ' || coalesce(",
        sqlite_record!(),
        ", '-') AS BLOB)",
    ),
    write: concat!(
        "UPDATE lock_claims_v1 SET receipt = $1, receipt_ends_ms = CAST($2 AS INTEGER), ",
        "expires_ms = MAX(expires_ms, CAST($2 AS INTEGER)) WHERE key = $3 RETURNING CAST('-' AS BLOB)",
    ),
    read: concat!(
        "SELECT CAST(",
        sqlite_record!(),
        " AS BLOB) FROM lock_claims_v1 WHERE key = $1 AND receipt IS NOT NULL",
    ),
    list: concat!(
        "SELECT CAST(hex(max(key)) || ',' || coalesce(group_concat(entry, ','), '') AS BLOB) FROM (SELECT key, ",
        "CASE WHEN CAST(substr(receipt, 1, 6) AS TEXT) IN ('1 mark', '1 run ') THEN hex(key) || ' ' || hex(",
        sqlite_record!(),
        ") END AS entry FROM lock_claims_v1 WHERE key >= $1 ORDER BY key LIMIT 2000)",
    ),
};

/// Statements that take the table lock that every write needs, and wait for any locked index.
///
/// The first one lowers `lock_timeout` below a short `statement_timeout`, whose error would not show that a lock was
/// the cause.
pub(super) const TAKE_TABLE_LOCK: [&str; 3] = [
    concat!(
        "SELECT convert_to(set_config('lock_timeout', ceil(extract(epoch FROM most) * 500)::text, true), 'UTF8') ",
        "FROM CAST(current_setting('statement_timeout') AS interval) AS most WHERE most BETWEEN '1ms' AND '300ms' ",
        "AND most / 2 < current_setting('lock_timeout')::interval"
    ),
    "LOCK TABLE lock_claims_v1 IN ROW EXCLUSIVE MODE",
    "SELECT '-'::bytea FROM pg_index WHERE indrelid = 'lock_claims_v1'::regclass AND pg_relation_size(indexrelid) < 0",
];

/// Returns a row if a commit that this user can see in `pg_stat_activity` has waited 9 s or more for a synchronous
/// standby. That is just under the minimum commit timeout, and longer than ordinary replication lag.
pub(super) const FIND_STALLED_COMMIT: &str = concat!(
    "SELECT '-'::bytea FROM pg_stat_activity WHERE wait_event = 'SyncRep' ",
    "AND (statement_timestamp() - query_start < interval '9s') IS NOT TRUE LIMIT 1",
);

/// Tests a connection, and returns no row.
pub(super) const PING: &str = "SELECT CAST(NULL AS bytea) WHERE 1 = 0";

/// Fails with `25P01` if the connection has no open transaction.
pub(super) const PROBE_TRANSACTION: &str = "SAVEPOINT lock_runtime";

/// Sets the savepoint to which a decline rolls back.
pub(super) const BEFORE_BODY: &str = "SAVEPOINT lock_runtime_body";

pub(super) const UNDO_BODY: &str = "ROLLBACK TO SAVEPOINT lock_runtime_body";

/// Tests the `DELETE` privilege without deleting anything.
pub(super) const DELETE_NOTHING: &str = "DELETE FROM lock_claims_v1 WHERE 1 = 0";

/// Returns a row if the user has the privileges for a claim but is subject to row-level security. A missing privilege
/// and a missing policy have the same SQLSTATE, so the error code cannot distinguish them.
pub(super) const LACKS_POLICY: &str = concat!(
    "SELECT '-'::bytea FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE']) AS needed ",
    "HAVING bool_and(has_table_privilege('lock_claims_v1', needed)) AND row_security_active('lock_claims_v1')",
);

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
                 SET LOCAL idle_in_transaction_session_timeout = '60s'; SET LOCAL lock_runtime.transaction = 'open'; {timeouts}"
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
                    "; SET LOCAL lock_runtime.transaction = 'open'"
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

#[cfg(test)]
mod tests;
