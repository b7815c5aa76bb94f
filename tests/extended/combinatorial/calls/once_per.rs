//! The calls with `once_per`, which only the attribute has.

use super::{Caller, Choice, Ended, Watched};
use futures_util::FutureExt;
use lock_runtime::__private::running_lease;
use lock_runtime::{LockError, distributed_lock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::AnyConnection;

/// The error is `None` if the body has failed.
type Decided<T> = Result<T, Option<LockError>>;

/// What a function returns, which always contains the number of its call.
trait Value: Serialize + DeserializeOwned + Send + 'static {
    fn new(number: usize, declines: bool) -> Self;
    fn number(self) -> usize;
}

impl Value for usize {
    fn new(number: usize, _: bool) -> Self {
        number
    }

    fn number(self) -> usize {
        self
    }
}

impl Value for Result<usize, usize> {
    fn new(number: usize, declines: bool) -> Self {
        if declines { Err(number) } else { Ok(number) }
    }

    fn number(self) -> usize {
        self.unwrap_or_else(|number| number)
    }
}

/// Declares `call` for a function with this type of `rest`, and each of these stores.
macro_rules! functions {
    ($rest:ty: $($name:ident($store:literal, $($arguments:tt)*))+) => {
        $(
            #[distributed_lock(
                once_per = "case{rest}",
                name = "once_per",
                key = "case{rest}:account",
                ignore = [caller, number],
                ttl = caller.ttl(),
                wait = caller.wait(),
                manager = caller.replica.locks,
                database = db,
                transaction = tx,
                $($arguments)*
            )]
            async fn $name<T: Value>(db: Watched, rest: $rest, caller: Caller, number: usize) -> Decided<T> {
                decide(caller, number, tx).await
            }
        )+

        pub(super) async fn call<T: Value>(rest: $rest, caller: Caller, number: usize) -> Decided<usize> {
            let db = caller.database();
            let decided = match caller.store {
                $($store => $name::<T>(db, rest, caller, number).boxed(),)+
                store => panic!("which function has {store}?"),
            };
            decided.await.map(T::number)
        }
    };
    ($rest:ty) => {
        functions! {
            $rest:
            optional("redis = optional",)
            unused("redis = unused", redis = unused)
            required("transaction", redis = required)
            repeatable_read("repeatable_read", redis = required, isolation = repeatable_read)
            serializable("serializable", redis = required, isolation = serializable)
        }
    };
}

mod owned {
    use super::*;
    functions!(String);
}

mod borrowed {
    use super::*;
    functions!(&str);
}

/// Only the first call declines.
async fn decide<T: Value>(caller: Caller, number: usize, tx: &mut AnyConnection) -> Decided<T> {
    let world = caller.world.clone();
    let declines = caller.replica.number == 0 && world.case.has(Choice::Body, "decline");
    let work = caller.work(number, Some(tx), running_lease());
    work.await.map_err(|()| None)?;
    world.history.note(number, |it| it.has_declined = declines);
    Ok(T::new(number, declines))
}

/// A function that borrows can only decline if its case needs that, so that other cases run without a savepoint.
pub(super) async fn call(caller: Caller, number: usize) -> Ended {
    let (case, rest) = (caller.world.case, caller.key().replacen("case", "", 1));
    let decided = if !case.has(Choice::Kind, "borrowed") {
        owned::call::<Result<_, _>>(rest, caller, number).await
    } else if case.has(Choice::Body, "decline") {
        borrowed::call::<Result<_, _>>(&rest, caller, number).await
    } else {
        borrowed::call::<usize>(&rest, caller, number).await
    };
    match decided {
        Ok(number) => Ok(Ok(number)),
        Err(None) => Ok(Err(())),
        Err(Some(error)) => Err(error),
    }
}
