//! `remember` with a transaction: the result is committed with the work, and is only in the table.

use futures_util::future::{BoxFuture, join};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::begin::Open;
use super::claim::Claimed;
use super::end::Transaction;
use super::receipt::{self, Done, Receipt};
use super::{Database, Isolation};
use crate::call::Guard;
use crate::call::outcome::codec::Codec;
use crate::error::LockError;
use crate::remember::{self, warn_of_change};

/// How a call continues.
#[derive(Debug)]
pub enum Begun<S, W> {
    /// Its body runs.
    Open(Open<S>),
    /// It returns this value.
    Stored(W),
}

#[doc(hidden)]
impl Guard {
    /// Returns the value that Redis or the table has. Otherwise, it begins the transaction.
    pub async fn recall_or_begin<D: Database, W, T: Serialize + DeserializeOwned>(
        &mut self,
        codec: &Codec<W, T>,
        database: &D,
        isolation: Option<Isolation>,
    ) -> Result<Begun<D::Session, W>, LockError> {
        self.request.options.has_transaction = true;
        if let Some(value) = self.recall(codec).await? {
            return Ok(Begun::Stored(value));
        }
        let claim: BoxFuture<'_, _> = Box::pin(self.claim(database, isolation));
        let content = match claim.await? {
            Claimed::Open(session, rows) => {
                return Ok(Begun::Open(Transaction::new(session, rows)));
            }
            Claimed::Done(Done::Result(content)) => content,
            Claimed::Done(Done::Run(_)) => unreachable!("only a job reads a run"),
        };
        // The process of the first call may have died between its commit and this step.
        let marks = self.held().inner().marks();
        let unmarked = async {
            if let Some(marks) = marks {
                marks.delete().await;
            }
        };
        join(unmarked, self.release()).await;
        let stored = remember::read(&self.request.options, &content, codec);
        self.count(stored.as_ref().err());
        stored.map(Begun::Stored)
    }
}

impl<W, T: Serialize + DeserializeOwned> Receipt<W> for Codec<W, T> {
    fn of(self, value: &W, guard: &Guard) -> Result<Option<Vec<u8>>, String> {
        let options = &guard.request.options;
        let limit = guard.held().inner().quorum.reserved_memory.max_result_size;
        let written = self.write(value, limit)?;
        if written.is_changed {
            warn_of_change(options.name);
        }
        Ok(Some(receipt::of_result(
            remember::request(options),
            &written.json,
        )))
    }
}
