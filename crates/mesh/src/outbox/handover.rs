//! Hands committed events to the relay of the same process, so that it does not have to read them back.
//!
//! This is only an optimisation: the rows are in the outbox, and the relay reads any that it does not get this way.

use time::OffsetDateTime;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::StagedEvent;

/// The maximum number of queued transactions, and the maximum bytes of each. They bound memory while the broker is unavailable.
const WAITING_MAX: usize = 64;
const BYTES_MAX: usize = 128 * 1_024;

/// The columns of an outbox row that the database fills in.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OutboxPosition {
    pub(crate) seq: i64,
    pub(crate) key_version: i64,
    pub(crate) occurred_at: OffsetDateTime,
}

/// The outbox rows of one transaction, in order.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) rows: Vec<(StagedEvent, OutboxPosition)>,
    /// No relay could see the rows before this.
    pub(crate) visible_after: Instant,
}

/// The sending end of the handover. The default has no relay.
#[derive(Debug, Clone, Default)]
pub(crate) struct Handover(Option<mpsc::Sender<Committed>>);

impl Handover {
    /// Creates the sender and the relay's receiver.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Committed>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Self(Some(sender)), receiver)
    }

    /// Offers committed rows to the relay. Returns false if the relay must read them from the outbox instead.
    pub(crate) fn offer(&self, committed: Committed) -> bool {
        let bytes: usize = committed.rows.iter().map(|(event, _)| event.headers.len() + event.payload.len()).sum();
        bytes <= BYTES_MAX && self.0.as_ref().is_some_and(|relay| relay.try_send(committed).is_ok())
    }
}
