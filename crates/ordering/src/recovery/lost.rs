//! The events and deliveries that a database lacks.

use uuid::Uuid;

/// A place in the order of the stream's events and their deliveries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) sequence: u64,
    /// The index among the event's deliveries. The event itself has 0.
    pub(super) index: usize,
}

impl Place {
    pub(super) fn of_event(sequence: u64) -> Self {
        Self { sequence, index: 0 }
    }

    pub(super) fn next(self) -> Self {
        Self { index: self.index + 1, ..self }
    }
}

/// An event of the service that the stream holds and the database does not know. Bodies are read again when they are needed.
#[derive(Debug, Clone)]
pub struct Lost {
    /// Its stream sequence.
    pub sequence: u64,
    /// Its position in the outbox, unless an earlier release has published it.
    pub position: Option<i64>,
    /// Its id.
    pub id: Uuid,
    /// The id that its major versions share.
    pub occurrence: Uuid,
    /// The event that its transaction reacted to.
    pub causation_id: Option<Uuid>,
    /// The subscriber, operation or timer that published it.
    pub emitter: String,
    /// Its ordering key.
    pub key: String,
}

/// A delivery that the database has not settled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missed {
    /// The event's stream sequence.
    pub sequence: u64,
    /// The subscriber's name.
    pub subscriber: &'static str,
    /// The subscriber's index among those that consume the event.
    pub turn: usize,
    /// The event's id; `None` for a message that cannot be decoded.
    pub id: Option<Uuid>,
    /// The event's flow, if it can be decoded.
    pub flow: Option<Uuid>,
    /// The event's ordering key.
    pub key: String,
    /// The event's id in `mesh.call`, if this is an outside call that the consumer may still have to make.
    pub open_call: Option<Uuid>,
    /// Whether the subscriber keeps its keys' order together with the others that do.
    pub keeps_key_order: bool,
    /// The kind of its handler.
    pub handler: Handler,
    /// The last that the consumer or the database knows of it.
    pub standing: Standing,
}

/// The kind of a delivery's handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handler {
    /// It may read and write any rows.
    Plain,
    /// A step of a saga.
    Step {
        /// Names the saga and the key of its state, and equals no ordering key.
        state: String,
        /// Whether it depends on that state and its event alone.
        is_pure: bool,
    },
    /// The subscriber is declared, but this build lacks it.
    Absent,
}

/// The last that is known of a delivery. Whichever it is, the delivery may have committed afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is above the consumer's acknowledgement floor, where a delivery waits for its retry.
    Open,
    /// It is acknowledged, so it had committed or was parked.
    Acknowledged,
    /// The database has it parked for an automatic retry.
    Parked {
        /// The id of its dead letter.
        letter: i64,
        /// Whether it holds back its key for every subscriber, as its lane did.
        holds_key: bool,
        /// Whether its subscriber is paused. It then runs only if the stream shows that it had.
        is_paused: bool,
    },
    /// The database has it as a dead letter that waits for an operator, who may also have discarded it.
    Dead {
        /// The id of its dead letter.
        letter: i64,
    },
}

impl Missed {
    /// The id of its dead letter, if the database has one.
    #[must_use]
    pub fn letter(&self) -> Option<i64> {
        match self.standing {
            Standing::Parked { letter, .. } | Standing::Dead { letter } => Some(letter),
            Standing::Open | Standing::Acknowledged => None,
        }
    }

    pub(super) fn place(&self) -> Place {
        Place { sequence: self.sequence, index: self.turn + 1 }
    }

    pub(super) fn is_dead(&self) -> bool {
        matches!(self.standing, Standing::Dead { .. })
    }

    /// Whether `later` cannot commit before this delivery, even if this one is parked.
    pub(super) fn binds(&self, later: &Self) -> bool {
        self.sequence < later.sequence
            && self.key == later.key
            && (self.subscriber == later.subscriber || self.keeps_key_order && later.keeps_key_order)
    }

    /// Whether `later` waits for this delivery, unless this one has left its lane or its key's queue since it was last seen.
    pub(super) fn precedes(&self, later: &Self) -> bool {
        let is_in_lane = match self.standing {
            Standing::Open | Standing::Acknowledged => true,
            Standing::Parked { holds_key, .. } => holds_key,
            Standing::Dead { .. } => false,
        };
        is_in_lane && self.sequence < later.sequence && self.key == later.key || self.binds(later)
    }
}
