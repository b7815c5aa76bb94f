//! Ends the transaction of a body: checks the claim, writes the receipt, and commits.

use super::failure::{FIX_SETTINGS, Step, explain, refused};
use super::limits::{answered, limited};
use super::rows::{NotOurs, Rows};
use super::{Session, receipt};
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::telemetry::Loss;

/// `json` is the result of a function with `remember`, or why it has none.
pub(crate) async fn commit(
    session: &mut impl Session,
    rows: &Rows,
    lease: &LeaseInner,
    json: Option<Result<Vec<u8>, String>>,
) -> Result<(), LockError> {
    let key = || lease.options.first_key();
    let committed = async {
        let unstorable = |reason| refused(key(), format!("its result cannot be stored: {reason}"));
        let json = json.transpose().map_err(unstorable)?;
        let (receipt, life) = receipt::write(&lease.options, rows.owner(), json);
        let ended = limited(lease, rows.end(session, &receipt, life.as_millis())).await;
        let ended = answered(ended, session).map_err(|error| explain(key(), Step::End, &error))?;
        ended.map_err(|cause| not_ours(lease, cause))?;
        let committed = limited(lease, session.commit()).await;
        answered(committed, session).map_err(|error| explain(key(), Step::Commit, &error))
    };
    let committed = committed.await;
    // After a timeout, a rollback would wait as long again. The session rolls back when it is dropped.
    if let Err(LockError::Lost { .. } | LockError::TransactionRefused { .. }) = committed {
        roll_back(lease, session).await;
    }
    committed
}

pub(crate) async fn roll_back(lease: &LeaseInner, session: &mut impl Session) {
    let rolled_back = limited(lease, session.rollback()).await;
    drop(answered(rolled_back, session));
}

fn not_ours(lease: &LeaseInner, cause: NotOurs) -> LockError {
    match cause {
        NotOurs::OtherTable => {
            let cause = "`lock_claims_v1` is now another table than at the claim";
            refused(
                lease.options.first_key(),
                format!("{cause}; {FIX_SETTINGS}"),
            )
        }
        NotOurs::Ended => lease.lost(ENDED),
        NotOurs::Claimed => {
            lease.lose(Loss::Taken);
            lease.lost(CLAIMED)
        }
    }
}

const ENDED: &str = "its transaction has ended early, or its settings were reset, so a part of its work may be committed. \
    Return each error of the database, and send no `COMMIT`, `ROLLBACK` or `RESET ALL`";
const CLAIMED: &str =
    "a later call has claimed it in the database, or its row was deleted, so it was rolled back";
