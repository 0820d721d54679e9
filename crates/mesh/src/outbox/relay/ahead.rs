//! The next round while the last one is being stored: its rows are read and, when they go as a batch, sent but for the last.
//!
//! The server works on them meanwhile, and stores none of them before the last one follows. That is sent when every row of
//! the round before is known to be stored, so the order of a key holds as if nothing had been sent ahead.

use tokio::time::Instant;

use super::reader::Reader;
use super::row::Row;
use crate::nats::Broker;
use crate::nats::batch::{self, Staged};
use crate::nats::method::{BATCH_MAX, Method};

/// Rows that were read while the last round was published, in flight for this relay.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    pub(super) rows: Vec<Row>,
    pub(super) prepared: Option<Prepared>,
}

/// What was decided and done for rows ahead.
#[derive(Debug)]
pub(super) enum Prepared {
    /// A batch that waits for its last message.
    Batch(Staged),
    /// They go one by one, and nothing was sent.
    Pipelined,
}

impl Ahead {
    /// Reads the next rows; sends them as the batch `id` as far as they can be without being stored. Without a method that is
    /// decided when they are published.
    pub(super) async fn read(
        reader: &mut Reader,
        broker: &Broker,
        method: Option<Method>,
        id: String,
    ) -> sqlx::Result<Self> {
        let rows = reader.claim().await?;
        let prepared = match method {
            Some(Method::Pipelined) => Some(Prepared::Pipelined),
            // What fails here fails again when all of it is sent, and is judged then.
            Some(Method::Batch) if is_deep(&rows) => batch::stage(broker, id, &rows).await.ok().map(Prepared::Batch),
            Some(Method::Batch) | None => None,
        };
        Ok(Self { rows, prepared })
    }

    /// What of it may still be published, and what was prepared if that is all of it.
    pub(super) fn still_publishable(self, reader: &mut Reader) -> Self {
        let read = self.rows.len();
        let rows = reader.still_publishable(self.rows, Instant::now());
        let prepared = self.prepared.filter(|_| !rows.is_empty() && rows.len() == read);
        Self { rows, prepared }
    }
}

/// Whether a round was full enough to promise more.
pub(super) fn is_deep(rows: &[Row]) -> bool {
    rows.len() >= BATCH_MAX / 2
}
