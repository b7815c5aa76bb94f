//! A function whose result key was edited is refused before its body runs. Each case plants the
//! rows of an earlier version, because that version's outline must not be in this program.

use super::{Db, Pool, with_database};
use lock_runtime::transaction::Database;
use lock_runtime::{LockError, LockManager};
use lock_tests::drivers::once_per::balance;
use lock_tests::drivers::outlines::{FEES, LATER, TOP_UP, fees, plant, top_up};
use lock_tests::{RedisServer, patient_builder};

/// When a row's record ends, if it has one.
const RECORD: Option<u64> = Some(LATER);
const EXPIRED: Option<u64> = Some(1);
const CLAIM: Option<u64> = None;

/// What precedes the function in its row, and that row's owner.
type Format = (&'static str, &'static str);

const FORMAT_7: Format = ("", "outline");
const TODAY: Format = ("lock_tests+lib ", "outline live");

struct Case {
    function: &'static str,
    /// The function's outlines in the table.
    outlines: &'static [&'static str],
    formats: &'static [Format],
    rows: &'static [(&'static str, Option<u64>)],
    is_refused: bool,
}

/// The other cases differ from this one.
const EDITED: Case = Case {
    function: TOP_UP,
    outlines: &["topup:*:v1"],
    formats: &[FORMAT_7, TODAY],
    rows: &[("topup:1:v1", RECORD)],
    is_refused: true,
};

cases! {
    check:
    an_edited_key => EDITED,
    an_added_suffix_that_an_old_record_also_has => Case {
        outlines: &["top-up:*"],
        rows: &[("top-up:1", RECORD), ("top-up:a:v1", RECORD)],
        ..EDITED
    },
    a_jobs_edited_key => Case {
        function: FEES,
        outlines: &["cron:fees"],
        rows: &[("cron:fees", RECORD)],
        ..EDITED
    },
    records_from_before_format_7_without_an_outline => Case {
        outlines: &[],
        is_refused: false,
        ..EDITED
    },
    another_functions_key => Case {
        function: "another::function",
        formats: &[FORMAT_7],
        is_refused: false,
        ..EDITED
    },
    a_rollback_to_a_known_key => Case {
        outlines: &["topup:*:v1", "top-up:*:v1"],
        is_refused: false,
        ..EDITED
    },
    a_key_that_another_function_still_has => Case {
        outlines: &["job:fees"],
        rows: &[("job:fees", RECORD)],
        is_refused: false,
        ..EDITED
    },
    only_a_claim_and_an_expired_record => Case {
        rows: &[("topup:1:v1", CLAIM), ("topup:2:v1", EXPIRED)],
        is_refused: false,
        ..EDITED
    },
    a_record_that_does_not_fit_the_lost_key => Case {
        rows: &[("topup:1:v2", RECORD)],
        is_refused: false,
        ..EDITED
    },
    a_new_key_that_already_has_records => Case {
        rows: &[("topup:1:v1", RECORD), ("top-up:2:v1", RECORD)],
        is_refused: false,
        ..EDITED
    },
    a_record_that_only_starts_with_a_jobs_lost_key => Case {
        function: FEES,
        outlines: &["cron:fees"],
        rows: &[("cron:fees:2", RECORD)],
        is_refused: false,
        ..EDITED
    },
}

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

    async fn check(&self, db: &Pool, locks: &LockManager, name: &str) {
        let before = balance(db).await;
        for _ in 0..2 {
            let result = match self.function {
                FEES => locks.scope(fees::<Db>(db)).await,
                _ => locks.scope(top_up::<Db>(db, 1)).await,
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

async fn check(db: &Pool, case: Case) {
    let redis = RedisServer::start();
    for (number, format) in case.formats.iter().enumerate() {
        let prefix = format!("case {number}:");
        case.plant(db, &prefix, *format).await;

        let builder = patient_builder().node(redis.url()).prefix(prefix);
        let locks = builder.build().expect("it is valid");
        case.check(db, &locks, &format!("{format:?}")).await;
    }
}
