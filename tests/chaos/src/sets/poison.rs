//! What nobody can read, and what nobody survives.

use super::Lists;
use crate::schedule::{Fault, Hearer, Spoilt};
use crate::sweep::at;

/// How many orders are on their way when it comes.
const ACCEPTED: u32 = 15;

/// Every kind of message that cannot be read, for everybody who hears one, and facts that end or hold whoever handles them.
pub(super) fn all() -> Lists {
    let mut lists = Vec::new();
    for heard_by in Hearer::ALL {
        lists.extend(
            Spoilt::ALL
                .map(|how| (format!("{heard_by} hear {how}"), vec![at(ACCEPTED, Fault::Poison { heard_by, how })])),
        );
    }
    lists.push(("a fact ends every process that tries it".to_owned(), vec![at(ACCEPTED, Fault::Deadly)]));
    lists.push(("a handler does not return".to_owned(), vec![at(ACCEPTED, Fault::Stuck)]));
    lists
}
