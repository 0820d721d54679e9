//! What the clients of a run asked for and were told, and what the run did on purpose.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{DeadLetter, Stored};

/// Everything that was acknowledged to a client of the run.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Record {
    /// What was paid into each account, in minor units.
    pub deposits: BTreeMap<Uuid, i64>,
    /// How many pieces of each SKU there are.
    pub stocked: BTreeMap<String, i64>,
    /// The accepted orders.
    pub orders: BTreeMap<Uuid, Asked>,
}

/// What was ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Asked {
    /// Who ordered.
    pub customer_id: Uuid,
    /// What it costs, in minor units.
    pub total: i64,
    /// Pieces per SKU.
    pub pieces: BTreeMap<String, i64>,
}

/// What a run did on purpose, and what has to follow from it.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    /// Stream sequences of messages that no service has committed.
    pub forged: BTreeSet<u64>,
    /// Those of them whose headers and subject make no fact: they have no id, whatever their `ce-id` says.
    pub nameless: BTreeSet<u64>,
    /// The dead letters that these have to end as, and no others.
    pub dead_letters: Vec<DeadLetter>,
    /// What the stream held, in its order, before it came back without some of it. What happened in which order is to be
    /// seen here: what comes back comes back when its service has noticed.
    pub before_loss: Vec<Stored>,
    /// How often a mail may have been sent again: a process or the mail server was killed at it, or its record was lost.
    pub mail_repeats: usize,
}
