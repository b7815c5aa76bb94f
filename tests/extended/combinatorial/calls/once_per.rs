//! The calls with `once_per`, which only the attribute has.

use super::{Caller, Choice, Ended, Watched};
use lock_runtime::__private::running_lease;
use lock_runtime::{LockError, distributed_lock};
use sqlx::AnyConnection;

/// A value or a decline, each with the number of its call. The error is `None` if the body has failed.
type Decided = Result<Result<usize, usize>, Option<LockError>>;

macro_rules! function {
    ($name:ident, $($store:tt)*) => {
        #[distributed_lock(
            once_per = "case{rest}",
            key = "case{rest}:account",
            ignore = [caller, number],
            ttl = caller.ttl(),
            wait = caller.wait(),
            manager = caller.replica.locks,
            database = db,
            transaction = tx,
            $($store)*
        )]
        async fn $name(db: Watched, rest: String, caller: Caller, number: usize) -> Decided {
            decide(caller, number, tx).await
        }
    };
}

function!(optional,);
function!(required, redis = required);
function!(
    repeatable_read,
    redis = required,
    isolation = repeatable_read
);
function!(serializable, redis = required, isolation = serializable);

/// Only the first call declines.
async fn decide(caller: Caller, number: usize, tx: &mut AnyConnection) -> Decided {
    let world = caller.world.clone();
    let declines = caller.replica.number == 0 && world.case.has(Choice::Body, "decline");
    let work = caller.work(number, Some(tx), running_lease());
    work.await.map_err(|()| None)?;
    world.history.note(number, |it| it.has_declined = declines);
    Ok(if declines { Err(number) } else { Ok(number) })
}

pub(super) async fn call(caller: Caller, number: usize) -> Ended {
    let (db, rest) = (caller.database(), caller.key().replacen("case", "", 1));
    let decided = match caller.store {
        "redis = optional" => optional(db, rest, caller, number).await,
        "repeatable_read" => repeatable_read(db, rest, caller, number).await,
        "serializable" => serializable(db, rest, caller, number).await,
        _ => required(db, rest, caller, number).await,
    };
    match decided {
        Ok(Ok(number) | Err(number)) => Ok(Ok(number)),
        Err(None) => Ok(Err(())),
        Err(Some(error)) => Err(error),
    }
}
