//! Pipelines the next round while the current one is being stored: reads its rows and, for an atomic batch, sends all but the
//! last.
//!
//! The server processes those messages meanwhile, but stores none until the last one arrives. That one is sent only when every
//! row of the previous round is known to be stored, so order per key is unaffected.

use tokio::time::Instant;

use super::reader::Reader;
use super::row::Row;
use crate::nats::Broker;
use crate::nats::batch::{self, Staged};
use crate::nats::method::{BATCH_MAX, Method};

/// Rows that were read while the previous round was published. They count as in flight.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    pub(super) rows: Vec<Row>,
    pub(super) prepared: Option<Prepared>,
}

/// The preparation done for rows that were read ahead.
#[derive(Debug)]
pub(super) enum Prepared {
    /// A batch that waits for its last message.
    Batch(Staged),
    /// The rows will be published individually, and nothing has been sent.
    Pipelined,
}

impl Ahead {
    /// Reads the next rows. For a batch, also sends all but the last message as the batch `id`. Without a `method`, the choice
    /// is made when the rows are published.
    pub(super) async fn read(
        reader: &mut Reader,
        broker: &Broker,
        method: Option<Method>,
        id: String,
    ) -> sqlx::Result<Self> {
        let rows = reader.claim().await?;
        let prepared = match method {
            Some(Method::Pipelined) => Some(Prepared::Pipelined),
            // Ignore errors: they recur when the whole batch is sent, and are handled then.
            Some(Method::Batch) if is_deep(&rows) => batch::stage(broker, id, &rows).await.ok().map(Prepared::Batch),
            Some(Method::Batch) | None => None,
        };
        Ok(Self { rows, prepared })
    }

    /// Retains the rows that may still be published. The preparation survives only if all of them do.
    pub(super) fn still_publishable(self, reader: &mut Reader) -> Self {
        let read = self.rows.len();
        let rows = reader.still_publishable(self.rows, Instant::now());
        let prepared = self.prepared.filter(|_| !rows.is_empty() && rows.len() == read);
        Self { rows, prepared }
    }
}

/// Whether a round was full enough to suggest a backlog.
pub(super) fn is_deep(rows: &[Row]) -> bool {
    rows.len() >= BATCH_MAX / 2
}
