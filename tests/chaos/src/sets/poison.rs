//! Schedules with unreadable messages, and with events that crash or hang their handler.

use super::Lists;
use crate::schedule::{Corruption, Fault, PoisonTarget};
use crate::sweep::at;

/// The number of accepted orders after which the message is stored.
const ACCEPTED: u32 = 15;

/// Every kind of unreadable message for every target, plus one event that kills its process and one that hangs its handler.
pub(super) fn all() -> Lists {
    let mut lists = Vec::new();
    for target in PoisonTarget::ALL {
        lists.extend(Corruption::ALL.map(|how| {
            (format!("{target} consume {how}"), vec![at(ACCEPTED, Fault::Poison { heard_by: target, how })])
        }));
    }
    lists.push(("an event ends every process that tries it".to_owned(), vec![at(ACCEPTED, Fault::Deadly)]));
    lists.push(("a handler does not return".to_owned(), vec![at(ACCEPTED, Fault::Stuck)]));
    lists
}
