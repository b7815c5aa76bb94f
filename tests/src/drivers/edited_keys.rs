//! A function whose result key was edited is refused before its body runs. Each case has its own prefix, and plants the
//! rows of an earlier version, because that version's outline must not be in this program.

use super::once_per::{balance, dialect, query};
use super::{Connection, Driver};
use crate::{RedisServer, patient_builder};
use lock_runtime::transaction::{Database, Dialect};
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::sync::Arc;

pub(super) const TOP_UP: &str = concat!(module_path!(), "::top_up");
pub(super) const FEES: &str = concat!(module_path!(), "::fees");

const FIRST: u32 = 1;

/// In the year 2286.
pub(super) const LATER: u64 = 9_999_999_999_999;

async fn credit<D: Driver>(tx: &mut Connection<D>) -> Result<(), LockError> {
    let credit = "UPDATE account SET cents = cents + 1".to_owned();
    D::execute(tx, credit).await.expect("it is credited");
    Ok(())
}

#[distributed_lock(once_per = "top-up:{id}:v1", ttl = "30s", database = db, transaction = tx)]
pub(super) async fn top_up<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    credit::<D>(tx).await
}

#[distributed_lock(key = "job:fees", max_hold = "30d", tick = FIRST, ttl = "30s", database = db, transaction = tx)]
pub(super) async fn fees<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    credit::<D>(tx).await
}

/// Inserts a row, with a record that ends at this time, if any. An existing row only gets the owner.
pub(super) async fn plant(db: &impl Database, key: &str, owner: &str, ends: Option<u64>) {
    let bytes = if dialect(db).await == Dialect::Sqlite {
        "BLOB"
    } else {
        "bytea"
    };
    let record = ends.map_or("NULL, 0".to_owned(), |ends| {
        format!("CAST('1 result - 0' AS {bytes}), {ends}")
    });
    let insert = format!(
        "INSERT INTO lock_claims_v1 (key, owner, expires_ms, receipt, receipt_ends_ms) \
         VALUES (CAST('{key}' AS {bytes}), CAST('{owner}' AS {bytes}), {LATER}, {record}) \
         ON CONFLICT (key) DO UPDATE SET owner = excluded.owner"
    );
    query(db, insert.leak()).await;
}

/// When a row's record ends, if it has one.
const RECORD: Option<u64> = Some(LATER);
const EXPIRED: Option<u64> = Some(1);
const CLAIM: Option<u64> = None;

/// What precedes the function in its row, and that row's owner.
type Format = (&'static str, &'static str);

const FORMAT_7: Format = ("", "outline");
const TODAY: Format = ("lock_tests+lib ", "outline live");

struct Case {
    name: &'static str,
    function: &'static str,
    /// The function's outlines in the table.
    outlines: &'static [&'static str],
    formats: &'static [Format],
    rows: &'static [(&'static str, Option<u64>)],
    is_refused: bool,
}

/// The other cases differ from this one.
const EDITED: Case = Case {
    name: "an edited key",
    function: TOP_UP,
    outlines: &["topup:*:v1"],
    formats: &[FORMAT_7, TODAY],
    rows: &[("topup:1:v1", RECORD)],
    is_refused: true,
};

const CASES: &[Case] = &[
    EDITED,
    Case {
        name: "an added suffix that an old record also has",
        outlines: &["top-up:*"],
        rows: &[("top-up:1", RECORD), ("top-up:a:v1", RECORD)],
        ..EDITED
    },
    Case {
        name: "a job's edited key",
        function: FEES,
        outlines: &["cron:fees"],
        rows: &[("cron:fees", RECORD)],
        ..EDITED
    },
    Case {
        name: "records from before format 7, without an outline",
        outlines: &[],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "another function's key",
        function: "another::function",
        formats: &[FORMAT_7],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "a rollback to a known key",
        outlines: &["topup:*:v1", "top-up:*:v1"],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "a key that another function still has",
        outlines: &["job:fees"],
        rows: &[("job:fees", RECORD)],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "only a claim and an expired record",
        rows: &[("topup:1:v1", CLAIM), ("topup:2:v1", EXPIRED)],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "a record that does not fit the lost key",
        rows: &[("topup:1:v2", RECORD)],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "a new key that already has records",
        rows: &[("topup:1:v1", RECORD), ("top-up:2:v1", RECORD)],
        is_refused: false,
        ..EDITED
    },
    Case {
        name: "a record that only starts with a job's lost key",
        function: FEES,
        outlines: &["cron:fees"],
        rows: &[("cron:fees:2", RECORD)],
        is_refused: false,
        ..EDITED
    },
];

impl Case {
    async fn plant(&self, db: &impl Database, prefix: &str, (unit, owner): Format) {
        let function = self.function;
        for outline in self.outlines {
            let key = format!("{prefix}lock-runtime:outline:{unit}{function} = {outline}");
            plant(db, &key, owner, None).await;
        }
        for (key, ends) in self.rows {
            plant(db, &format!("{prefix}{key}"), "ended", *ends).await;
        }
    }

    async fn check<D: Driver>(&self, db: &Arc<D::Pool>, locks: &LockManager, name: &str) {
        let before = balance(db).await;
        for _ in 0..2 {
            let result = match self.function {
                FEES => locks.scope(fees::<D>(db)).await,
                _ => locks.scope(top_up::<D>(db, 1)).await,
            };
            match result {
                Err(error @ LockError::TransactionRefused { .. }) if self.is_refused => {
                    let change = format!("has lost the key `{}`", self.outlines[0]);
                    assert!(error.to_string().contains(&change), "{name}: {error}");
                }
                result => assert!(result.is_ok() && !self.is_refused, "{name}: {result:?}"),
            }
        }
        assert_eq!(balance(db).await == before, self.is_refused, "{name}");
    }
}

/// Needs the table `account`.
pub(super) async fn check_all<D: Driver>(db: &Arc<D::Pool>) {
    let redis = RedisServer::start();
    for (number, case) in CASES.iter().enumerate() {
        for (variant, format) in case.formats.iter().enumerate() {
            let prefix = format!("case {number}.{variant}:");
            case.plant(db, &prefix, *format).await;

            let builder = patient_builder().node(redis.url()).prefix(prefix);
            let locks = builder.build().expect("it is valid");
            let name = format!("{}, with {format:?}", case.name);
            case.check::<D>(db, &locks, &name).await;
        }
    }
}
