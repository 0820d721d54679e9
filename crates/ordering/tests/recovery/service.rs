//! The events and handlers of the modelled service. Its rows belong to entities, each an order or an account.

use std::collections::BTreeSet;

use ordering::recovery::Handler;
use uuid::Uuid;

/// The subscriber that is declared, and that the build lacks.
pub(crate) const ABSENT: &str = "absent";

/// The way in which an entity is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Design {
    /// A saga with a join, whose parts have their own keys.
    PartKeys,
    /// The same, but the requests to undo have the order's key.
    UndoByOrder,
    /// A saga with a join, all of whose events have the order's key.
    OneKey,
    /// A join with part keys that plain subscribers keep, so that it cannot be rehearsed.
    Rows,
    /// Two subscribers append to an account, and now and then publish what it has had.
    Account,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// An order with this many parts.
    Placed(u8),
    Done(u8),
    Refused(u8),
    Expired,
    /// Its step publishes the same in any state.
    Inquired,
    /// An entry for one of the account's two subscribers, and whether that one publishes.
    Entered {
        is_deposit: bool,
        is_loud: bool,
    },
    Asked(u8),
    Completed,
    Aborted,
    Undo(u8),
    Replied,
    /// A digest of the account's entries, in their order.
    Booked(u64),
    Mailed,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) id: Uuid,
    pub(crate) kind: Kind,
    pub(crate) key: String,
    pub(crate) entity: usize,
    pub(crate) design: Design,
    /// The delivery that published it, by its event and its subscriber.
    pub(crate) cause: Option<(Uuid, &'static str)>,
}

/// An entity's rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    waiting: BTreeSet<u8>,
    done: BTreeSet<u8>,
    has_completed: bool,
    has_failed: bool,
    /// The digests of the deposits, of the withdrawals, and of both.
    digests: [u64; 3],
}

impl Event {
    pub(crate) fn new(id: Uuid, kind: Kind, entity: usize, design: Design) -> Self {
        let key = match (kind, design) {
            (Kind::Mailed, _) => format!("mail-{}", id.as_u128() % 3 + 3 * entity as u128),
            // Some reports have another key than their cause, so the relay may reorder them.
            (Kind::Booked(digest), _) if digest.is_multiple_of(2) => format!("{entity}/report-{}", digest % 3),
            (_, Design::OneKey) | (Kind::Undo(_), Design::UndoByOrder) => entity.to_string(),
            (Kind::Asked(part) | Kind::Done(part) | Kind::Refused(part) | Kind::Undo(part), _) => {
                format!("{entity}/{part}")
            }
            _ => entity.to_string(),
        };
        Self { id, kind, key, entity, design, cause: None }
    }

    /// Its subscribers, in their turns.
    pub(crate) fn subscribers(&self) -> &'static [&'static str] {
        match (self.kind, self.design == Design::Rows) {
            (Kind::Placed(_), false) => &["placed"],
            (Kind::Done(_), false) => &["audit", "done", "mail", ABSENT],
            (Kind::Refused(_), false) => &["refused", "audit"],
            (Kind::Expired, false) => &["expired"],
            (Kind::Inquired, false) => &["inquired"],
            (Kind::Placed(_), true) => &["open"],
            (Kind::Done(_), true) => &["mail", "count", "audit"],
            (Kind::Refused(_), true) => &["fail"],
            (Kind::Expired, true) => &["expire"],
            (Kind::Inquired, true) => &["reply"],
            (Kind::Entered { is_deposit: true, .. }, _) => &[ABSENT, "deposit", "audit"],
            (Kind::Entered { is_deposit: false, .. }, _) => &["mail", "withdraw"],
            _ => &[],
        }
    }

    /// Each entry of an account begins a flow.
    pub(crate) fn flow(&self) -> Uuid {
        if self.design == Design::Account { self.id } else { Uuid::from_u128(u128::MAX - self.entity as u128) }
    }

    pub(crate) fn handler(&self, subscriber: &str) -> Handler {
        match self.design {
            _ if subscriber == ABSENT => Handler::Absent,
            Design::PartKeys | Design::UndoByOrder | Design::OneKey if uses_rows(subscriber) => {
                Handler::Step { state: format!("order {}", self.entity), is_pure: true }
            }
            _ => Handler::Plain,
        }
    }
}

/// Whether the subscriber reads and writes its entity's rows.
pub(crate) fn uses_rows(subscriber: &str) -> bool {
    !["audit", "mail", ABSENT].contains(&subscriber)
}

/// Handles an event, and returns what that publishes. An account relies on the order across its subscribers only if
/// `keeps_key_order`.
pub(crate) fn handle(rows: &mut Rows, event: &Event, subscriber: &'static str, keeps_key_order: bool) -> Vec<Event> {
    assert_ne!(subscriber, ABSENT, "the build has no such handler");
    let kinds = match subscriber {
        "mail" if event.id.as_u128().is_multiple_of(3) => vec![Kind::Mailed],
        "audit" | "mail" => Vec::new(),
        _ => rows.decide(event, keeps_key_order),
    };
    let derived = |(position, kind): (usize, Kind)| {
        let id = event.id.as_u128() << 32 | u128::from(subscriber == "mail") << 16 | position as u128;
        let published = Event::new(Uuid::from_u128(id), kind, event.entity, event.design);
        Event { cause: Some((event.id, subscriber)), ..published }
    };
    kinds.into_iter().enumerate().map(derived).collect()
}

impl Rows {
    fn decide(&mut self, event: &Event, keeps_key_order: bool) -> Vec<Kind> {
        match event.kind {
            Kind::Placed(_) if self.has_failed => Vec::new(),
            Kind::Placed(parts) => {
                self.waiting.extend(0..parts);
                (0..parts).map(Kind::Asked).collect()
            }
            Kind::Done(part) if !self.done.insert(part) => Vec::new(),
            Kind::Done(part) if self.has_failed => vec![Kind::Undo(part)],
            Kind::Done(part) => {
                self.has_completed = self.waiting.remove(&part) && self.waiting.is_empty();
                if self.has_completed { vec![Kind::Completed] } else { Vec::new() }
            }
            Kind::Refused(_) | Kind::Expired if self.has_completed || self.has_failed => Vec::new(),
            Kind::Refused(_) | Kind::Expired => {
                self.has_failed = true;
                [Kind::Aborted].into_iter().chain(self.done.iter().copied().map(Kind::Undo)).collect()
            }
            Kind::Entered { is_deposit, is_loud } => {
                for index in [usize::from(is_deposit), 2] {
                    self.digests[index] = (self.digests[index] * 31 + event.id.as_u64_pair().1) % 1_000_003;
                }
                let digest = self.digests[if keeps_key_order { 2 } else { usize::from(is_deposit) }];
                if is_loud { vec![Kind::Booked(digest)] } else { Vec::new() }
            }
            _ => vec![Kind::Replied],
        }
    }
}
