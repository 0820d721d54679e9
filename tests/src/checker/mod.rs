//! Verifies that the state after a run satisfies every guarantee, whichever faults were injected.
//!
//! The checker shares no code with the services, the runtime or the contracts (a test enforces that). It reads the databases
//! with its own SQL, the stream with its own parser and the catalogue as data, and compares them with the clients' requests and
//! responses. A check that examined nothing fails.

mod catalogue;
mod causality;
mod collect;
mod ends;
mod evidence;
mod mails;
mod money;
mod outbox;
mod record;
mod report;
mod sequence;
mod settlement;
mod stock;
mod stream;

pub use catalogue::Reaction;
pub use collect::{Sources, collect, stream};
pub use evidence::{
    DeadLetter, Evidence, LedgerEntry, Mail, MeshTables, OrderRow, PaymentRow, ReservationRow, SentRow, Shown, StockRow,
};
pub use mails::{CUSTOMER_DOMAIN, SHOP_DOMAIN};
pub use record::{Asked, Expected, Record};
pub use report::{Check, Report};
pub use stream::Stored;

/// Runs every check over what was collected.
#[must_use]
pub fn check(evidence: &Evidence, record: &Record, expected: &Expected) -> Report {
    let events = stream::Events::of(&evidence.stream, expected);
    let mut checks = vec![
        money::check(evidence, record, &events),
        stock::check(evidence, record, &events),
        ends::check(evidence, record, &events),
        outbox::check(evidence, &events),
        sequence::check(evidence, &events),
        causality::check(&events),
        settlement::check(evidence, expected),
    ];
    checks.extend(evidence.mails.as_ref().map(|taken| mails::check(taken, &events, expected)));
    Report::new(checks)
}

#[cfg(test)]
mod tests;
