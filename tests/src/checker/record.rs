//! The reference for the checks: the requests that were acknowledged to clients, and the expected effects of injected faults.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{DeadLetter, Stored};

/// Everything that was acknowledged to a client of the run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Record {
    /// The total deposited into each account, in minor units.
    pub deposits: BTreeMap<Uuid, i64>,
    /// The units in stock for each SKU.
    pub stocked: BTreeMap<String, i64>,
    /// The accepted orders.
    pub orders: BTreeMap<Uuid, Asked>,
}

/// An order as the client requested it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// The customer.
    pub customer_id: Uuid,
    /// The total price, in minor units.
    pub total: i64,
    /// Units per SKU.
    pub pieces: BTreeMap<String, i64>,
}

/// The expected effects of the faults that a run injected.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    /// Stream sequences of messages that no service has committed.
    pub forged: BTreeSet<u64>,
    /// The forged messages whose headers and subject do not identify an event. They count as having no id, whatever their
    /// `ce-id`.
    pub nameless: BTreeSet<u64>,
    /// The exact set of dead letters that the forged messages must cause.
    pub dead_letters: Vec<DeadLetter>,
    /// The stream's contents, in order, before it lost messages. Ordering is checked against this, because each service
    /// republishes its lost events whenever it detects the loss.
    pub before_loss: Vec<Stored>,
    /// How often a mail may be repeated, because a process or the mail server was killed while sending, or the record of it was
    /// lost.
    pub mail_repeats: usize,
}
