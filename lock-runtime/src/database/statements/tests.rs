//! Proves that the files in `sql/` produce the same bytes as the macros that they replace.

use super::*;

#[test]
fn every_statement_is_unchanged() {
    let claims = [
        (Dialect::Postgres.statements(1), old::POSTGRES_ONE_KEY),
        (Dialect::Postgres.statements(2), old::POSTGRES),
        (Dialect::Sqlite.statements(1), old::SQLITE),
    ];
    for (new, old) in claims {
        assert_eq!(new.claim, old.claim);
        assert_eq!(new.hold, old.hold);
        assert_eq!(new.end, old.end);
        assert_eq!(new.begin_sweep, old.begin_sweep);
        assert_eq!(new.sweep, old.sweep);
    }
    let records = [
        (Dialect::Postgres.receipts(), old::POSTGRES_RECEIPTS),
        (Dialect::Sqlite.receipts(), old::SQLITE_RECEIPTS),
    ];
    for (new, old) in records {
        assert_eq!(new.lock, old.lock);
        assert_eq!(new.write, old.write);
        assert_eq!(new.read, old.read);
        assert_eq!(new.list, old.list);
    }
    assert_eq!(take_table_lock(), old::TAKE_TABLE_LOCK);
    assert_eq!(*FIND_STALLED_COMMIT, old::FIND_STALLED_COMMIT);
    assert_eq!(*LACKS_POLICY, old::LACKS_POLICY);
    assert_eq!(
        [
            PING,
            PROBE_TRANSACTION,
            BEFORE_BODY,
            UNDO_BODY,
            DELETE_NOTHING
        ],
        [
            old::PING,
            old::PROBE_TRANSACTION,
            old::BEFORE_BODY,
            old::UNDO_BODY,
            old::DELETE_NOTHING
        ]
    );
}

mod old {
    /// The statements that claim rows, end a claim and delete expired rows, in one dialect.
    ///
    /// In PostgreSQL, the *keys* parameter is a comma-separated list of hex-encoded keys. In SQLite, it is a single key.
    pub(crate) struct Statements {
        /// Claims the rows by writing a new owner. Takes the keys, the owner, and the key whose idempotency record to
        /// return.
        ///
        /// Returns `<table id> <now in ms> <remaining ms> <record>`, or `<table id> <now in ms> -` without an unexpired
        /// record. In SQLite, the response is empty for the call's other keys.
        ///
        /// A row is kept for at least a week. Its expiry is rounded up to the hour, so that its index entry rarely changes.
        pub(crate) claim: &'static str,
        /// The variant of `claim` that follows [`Dialect::begin_claim_and_body`]. In PostgreSQL, it also takes the
        /// transaction's idle timeout in milliseconds, and restores the user's `lock_timeout` and `statement_timeout` once
        /// all rows are locked.
        pub(crate) hold: &'static str,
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
        pub(crate) end: &'static str,
        pub(crate) begin_sweep: &'static str,
        /// Deletes up to 256 expired rows, and returns a row if there were any.
        pub(crate) sweep: &'static str,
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
    pub(crate) const POSTGRES: Statements = postgres!(
        " FROM unnest(string_to_array(encode($1, 'escape'), ',')) WITH ORDINALITY AS keys (hex, place) ORDER BY place "
    );

    /// The PostgreSQL statements for a single key, which are faster than unnesting a one-element list.
    pub(crate) const POSTGRES_ONE_KEY: Statements =
        postgres!(" FROM (SELECT encode($1, 'escape')) AS keys (hex) ");

    /// The SQLite statements. The claim is part of the body's transaction, so an early rollback restores the previous
    /// owner, and `end` then returns no row.
    pub(crate) const SQLITE: Statements = Statements {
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

    pub(crate) const SQLITE_CLAIM: &str = concat!(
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

    pub(crate) const SQLITE_BEGIN: &str = "BEGIN IMMEDIATE";

    /// The statements that read or write idempotency records without changing a row's owner. They return a record as
    /// `<remaining ms> <record>`, even if it has expired.
    pub(crate) struct ReceiptStatements {
        /// Locks the row of the given key. Returns `<now in ms> <remaining ms> <record>`, or `<now in ms> -` without a
        /// record.
        ///
        /// This is an upsert, so it also waits for a newly inserted row that is not committed yet.
        pub(crate) lock: &'static str,
        /// Writes an idempotency record. Takes the record, its expiry as Unix time in milliseconds, and the key.
        pub(crate) write: &'static str,
        /// Returns the idempotency record of the given key, or no row if there is none.
        pub(crate) read: &'static str,
        /// Reads a page of up to 2,000 rows, starting at the given key. Returns a comma-separated list: the page's last
        /// key, and then an entry for each in-doubt marker and job run. An entry is the key and its record, separated by a
        /// space. Keys and records are hex-encoded.
        ///
        /// The key range has no upper bound, because without statistics, PostgreSQL would then sort the whole range for
        /// each page.
        pub(crate) list: &'static str,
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

    pub(crate) const POSTGRES_RECEIPTS: ReceiptStatements = ReceiptStatements {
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

    pub(crate) const SQLITE_RECEIPTS: ReceiptStatements = ReceiptStatements {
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
    pub(crate) const TAKE_TABLE_LOCK: [&str; 3] = [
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
    pub(crate) const FIND_STALLED_COMMIT: &str = concat!(
        "SELECT '-'::bytea FROM pg_stat_activity WHERE wait_event = 'SyncRep' ",
        "AND (statement_timestamp() - query_start < interval '9s') IS NOT TRUE LIMIT 1",
    );

    /// Tests a connection, and returns no row.
    pub(crate) const PING: &str = "SELECT CAST(NULL AS bytea) WHERE 1 = 0";

    /// Fails with `25P01` if the connection has no open transaction.
    pub(crate) const PROBE_TRANSACTION: &str = "SAVEPOINT lock_runtime";

    /// Sets the savepoint to which a decline rolls back.
    pub(crate) const BEFORE_BODY: &str = "SAVEPOINT lock_runtime_body";

    pub(crate) const UNDO_BODY: &str = "ROLLBACK TO SAVEPOINT lock_runtime_body";

    /// Tests the `DELETE` privilege without deleting anything.
    pub(crate) const DELETE_NOTHING: &str = "DELETE FROM lock_claims_v1 WHERE 1 = 0";

    /// Returns a row if the user has the privileges for a claim but is subject to row-level security. A missing privilege
    /// and a missing policy have the same SQLSTATE, so the error code cannot distinguish them.
    pub(crate) const LACKS_POLICY: &str = concat!(
        "SELECT '-'::bytea FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE']) AS needed ",
        "HAVING bool_and(has_table_privilege('lock_claims_v1', needed)) AND row_security_active('lock_claims_v1')",
    );
}
