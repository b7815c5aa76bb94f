//! Acquires the lock, and begins the transaction.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{BoxFuture, Either, select};

use super::claim::{Claimed, claim};
use super::end::{Lent, Transaction};
use super::receipt::{self, Done};
use super::{Database, Isolation, failure};
use crate::call::Guard;
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::telemetry::{CALL_LINES, SETTING_LINES};

/// The transaction, and the connection for its function.
pub(super) type Open<S> = (Transaction<S>, Lent<S>);

#[doc(hidden)]
impl Guard {
    /// Acquires the lock, and begins the transaction.
    pub fn begin<'a, D: Database>(
        &'a mut self,
        database: &'a D,
        isolation: Option<Isolation>,
    ) -> BoxFuture<'a, Result<Open<D::Session>, LockError>> {
        Box::pin(async move {
            self.request.options.has_transaction = true;
            self.acquire().await?;
            let run = match self.claim(database, isolation).await? {
                Claimed::Open(session, rows) => return Ok(Transaction::new(session, rows)),
                Claimed::Done(Done::Run(run)) => run,
                Claimed::Done(Done::Result(_)) => {
                    unreachable!("only a call with `remember` reads a result")
                }
            };
            let (name, key) = (self.request.options.name, self.request.options.first_key());
            if let Some(left_out) = CALL_LINES.may_log(name, "receipt") {
                tracing::warn!(
                    name,
                    left_out,
                    "job skipped: Redis has no record of its run, but the database has a receipt"
                );
            }
            // The nodes get the record, so the next call needs no database.
            self.ended(true);
            self.release().await;
            Err(LockError::already_done(&key, run))
        })
    }

    /// After an error, the lock is released.
    pub(super) async fn claim<D: Database>(
        &mut self,
        database: &D,
        isolation: Option<Isolation>,
    ) -> Result<Claimed<D::Session>, LockError> {
        let lease = Arc::clone(self.held());
        warn_of_missing_receipt(lease.inner());
        let claimed = {
            let work = pin!(claim(database, isolation, lease.inner()));
            match select(work, pin!(lease.lost())).await {
                Either::Left((claimed, _)) => claimed,
                Either::Right(_) => Err(lease.inner().left().map_or_else(
                    |end| lease.inner().unused_error(end),
                    |_| LockError::shutting_down(&self.request.options.first_key()),
                )),
            }
        };
        if let Err(error) = &claimed {
            failure::log(self.request.options.name, error);
            self.release().await;
        }
        claimed
    }
}

fn warn_of_missing_receipt(lease: &LeaseInner) {
    let options = &lease.options;
    let mut all = lease.chain().skip(1).map(|lease| &lease.options);
    if !receipt::is_written(options)
        && let Some(outer) = all.find(|outer| outer.remember.is_some() || outer.is_job())
        && SETTING_LINES.may_log(options.name, "no receipt").is_some()
    {
        tracing::warn!(
            name = options.name,
            outer = outer.name,
            "a transaction runs inside a job or a function with remember, which gets no receipt and may repeat it; move `transaction` there"
        );
    }
}
