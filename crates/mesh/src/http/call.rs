//! A validated request, and its execution in a transaction.

use std::panic::AssertUnwindSafe;

use envelope::FlowContext;
use futures_util::FutureExt;
use tokio::time::Instant;
use uuid::Uuid;

use super::Problem;
use super::erased::Invocation;
use super::idempotency::{Claim, NewKey};
use super::reply::Rendered;
use crate::Tx;
use crate::base::panics;
use crate::base::sharing::HandlerTime;

pub(super) struct Call {
    /// The name of its operation.
    pub(super) name: &'static str,
    pub(super) invocation: Box<dyn Invocation>,
    pub(super) context: FlowContext,
    /// The idempotency key and the request's fingerprint; `None` if the client sent no key.
    pub(super) claim: Option<Claim>,
    /// The id of its first event, the same in every run.
    pub(super) root_id: Uuid,
    /// Its encoded [`Record`](super::record::Record), unless the service or the operation records none.
    pub(super) record: Option<String>,
    pub(super) handler_time: HandlerTime,
}

impl Call {
    /// Runs the operation. Panics are caught here, not at the task, so that the rollback frees the key before the response is
    /// sent.
    pub(super) async fn execute(&self, tx: &mut Tx, key: Option<&NewKey>) -> Result<Rendered, Problem> {
        tx.repeat.request_digest = key.map(|key| key.digest.clone());
        tx.replace_context(self.context.clone());
        let found = match &self.record {
            Some(record) => tx.find_rows(record).await?,
            None => None,
        };
        let begun = Instant::now();
        let execution = AssertUnwindSafe(panics::reported(self.invocation.execute(tx)));
        let reply = execution.catch_unwind().await.unwrap_or_else(|panic| Err(Problem::panicked(panic)))?;
        self.handler_time.add(begun.elapsed());
        if let Some(record) = &self.record {
            tx.record_request(record);
            tx.record_rows(self.root_id, self.name, found).await?;
            if tx.staged_count() == 0 {
                tx.record_silent_request(self.root_id, self.name, record).await?;
            }
        }
        reply.render()
    }
}

/// Waits for the rollback, so that the connection returns clean to its pool. When that fails the connection is closed.
pub(super) async fn undo(tx: Tx) {
    if let Err(error) = tx.rollback().await {
        tracing::debug!(%error, "a rollback failed; the server undoes the transaction with its connection");
    }
}
