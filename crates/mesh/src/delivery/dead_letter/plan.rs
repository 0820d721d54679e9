//! Plans which dead letters an operation includes, and counts the excluded ones by reason. No I/O.

use std::collections::{BTreeMap, HashMap, HashSet};

use protocol::dead::Preview;
use protocol::operation::{Action, TOKEN_SECONDS};
use uuid::Uuid;

use super::DIVERGED;

/// The plan's input for one dead letter.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) id: i64,
    pub(crate) subscriber: String,
    pub(crate) key: String,
    pub(crate) state: String,
    pub(crate) reason: String,
    pub(crate) attempts: i32,
    /// It matches the operator's filter.
    pub(crate) picked: bool,
    /// The inbox row shows the delivery as settled, not as dead-lettered.
    pub(crate) settled: bool,
    /// Its subscriber keeps a key's order together with others.
    pub(crate) keeps_key_order: bool,
    /// Another subscriber has handled a later event than this subscriber's first dead letter of the key.
    pub(crate) is_overtaken: bool,
}

/// The dead letters to act on, with counts of those added and excluded.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The dead letters' ids, in processing order.
    pub(crate) members: Vec<i64>,
    pub(crate) included: usize,
    pub(crate) discarded: usize,
    pub(crate) already_settled: usize,
    pub(crate) unknown_subscribers: BTreeMap<String, usize>,
    pub(crate) blocked: usize,
}

/// The state of the scan over one key's dead letters.
#[derive(Debug, Clone, Copy, Default)]
struct Walk {
    /// An earlier dead letter of the key was selected.
    is_touched: bool,
    /// An earlier dead letter of the key is excluded, and blocks the later ones.
    is_blocked: bool,
}

impl Known {
    fn is_discarded(&self) -> bool {
        self.state == "discarded"
    }

    /// The subscriber and key within which order is preserved. Deliveries of a held key are ordered across subscribers, as
    /// are those of subscribers that keep a key's order together.
    fn queue(&self) -> (&str, &str) {
        let is_shared = self.reason == DIVERGED || self.keeps_key_order && !self.is_overtaken;
        (if is_shared { "" } else { &self.subscriber }, &self.key)
    }

    /// Whether it joins the redrive of an earlier dead letter. Left to itself, each delivery that was parked while its
    /// subscriber was absent would become another overtaken dead letter.
    fn follows_redrive(&self) -> bool {
        match self.reason.as_str() {
            "behind" | DIVERGED => true,
            "retrying" => self.keeps_key_order && self.is_overtaken,
            _ => false,
        }
    }
}

impl Plan {
    /// The plan as an operator sees it. `missing` of the selected dead letters no longer exist.
    pub(crate) fn preview(self, action: Action, token: Option<Uuid>, missing: usize, more: bool) -> Preview {
        Preview {
            action,
            token,
            valid_seconds: TOKEN_SECONDS,
            eligible: self.members.len(),
            included: self.included,
            discarded: self.discarded,
            already_settled: self.already_settled + missing,
            too_old: 0,
            unknown_subscribers: self.unknown_subscribers,
            blocked: self.blocked,
            more,
        }
    }

    /// Plans the action.
    pub(crate) fn of(action: Action, rows: &[Known], subscribers: &HashSet<&str>) -> Self {
        match action {
            Action::Redrive => Self::redrive(rows, subscribers),
            Action::Discard | Action::Retry => Self::discard(rows),
        }
    }

    /// Includes each selected dead letter, the earlier ones of its key, and those parked behind it. `rows` are in stream order.
    fn redrive(rows: &[Known], subscribers: &HashSet<&str>) -> Self {
        let mut last_picked: HashMap<(&str, &str), usize> = HashMap::new();
        for (index, row) in rows.iter().enumerate().filter(|(_, row)| row.picked) {
            last_picked.insert(row.queue(), index);
        }
        let mut plan = Self::default();
        let mut walks: HashMap<(&str, &str), Walk> = HashMap::new();
        for (index, row) in rows.iter().enumerate() {
            let key = row.queue();
            let walk = walks.entry(key).or_default();
            let is_before = !row.is_discarded() && last_picked.get(&key).is_some_and(|last| index < *last);
            let is_behind = !row.is_discarded() && row.follows_redrive() && walk.is_touched;
            walk.is_touched |= row.picked;
            if row.picked || is_before || is_behind {
                plan.include_or_count(row, walk, subscribers);
            } else {
                walk.is_blocked |= !row.is_discarded();
            }
        }
        plan
    }

    fn include_or_count(&mut self, row: &Known, walk: &mut Walk, subscribers: &HashSet<&str>) {
        if walk.is_blocked {
            self.blocked += 1;
        } else if !subscribers.contains(row.subscriber.as_str()) {
            *self.unknown_subscribers.entry(row.subscriber.clone()).or_default() += 1;
            walk.is_blocked = !row.is_discarded();
        } else {
            self.already_settled += usize::from(row.settled);
            self.included += usize::from(!row.picked);
            self.discarded += usize::from(row.is_discarded());
            self.members.push(row.id);
        }
    }

    /// Includes only the selected dead letters that are not discarded yet.
    fn discard(rows: &[Known]) -> Self {
        let mut plan = Self::default();
        for row in rows.iter().filter(|row| row.picked) {
            if row.is_discarded() {
                plan.already_settled += 1;
            } else {
                plan.members.push(row.id);
            }
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(id: i64, key: &str, reason: &str) -> Known {
        let state = if reason == "behind" { "parked" } else { "dead" };
        Known {
            id,
            subscriber: "charge".to_owned(),
            key: key.to_owned(),
            state: state.to_owned(),
            reason: reason.to_owned(),
            attempts: 1,
            picked: false,
            settled: false,
            keeps_key_order: false,
            is_overtaken: false,
        }
    }

    fn picked(row: Known) -> Known {
        Known { picked: true, ..row }
    }

    fn redrive(rows: &[Known]) -> Plan {
        Plan::redrive(rows, &HashSet::from(["charge"]))
    }

    #[test]
    fn a_redrive_includes_predecessors_and_parked_successors() {
        let rows = [picked(letter(1, "a", "rejected")), letter(2, "b", "rejected"), letter(3, "a", "behind")];
        assert_eq!(redrive(&rows), Plan { members: vec![1, 3], included: 1, ..Plan::default() });
        let rows = [letter(1, "a", "rejected"), picked(letter(3, "a", "behind")), letter(4, "a", "behind")];
        assert_eq!(redrive(&rows), Plan { members: vec![1, 3, 4], included: 2, ..Plan::default() });
    }

    #[test]
    fn a_redrive_includes_the_successors_of_the_subscribers_that_share_its_order() {
        let of = |subscriber: &str, keeps_key_order, row| Known {
            subscriber: subscriber.to_owned(),
            keeps_key_order,
            ..row
        };
        let rows = [
            of("charge", true, picked(letter(1, "a", "rejected"))),
            of("mail", false, letter(2, "a", "behind")),
            of("refund", true, letter(3, "a", "behind")),
        ];
        let plan = Plan::redrive(&rows, &HashSet::from(["charge", "mail", "refund"]));
        assert_eq!(plan, Plan { members: vec![1, 3], included: 1, ..Plan::default() });
    }

    #[test]
    fn an_unselected_later_failure_is_excluded_and_blocks_its_successors() {
        let rows = [picked(letter(1, "a", "rejected")), letter(2, "a", "rejected"), letter(3, "a", "behind")];
        assert_eq!(redrive(&rows), Plan { members: vec![1], blocked: 1, ..Plan::default() });
    }

    #[test]
    fn an_excluded_dead_letter_blocks_only_its_key() {
        let renamed = Known { subscriber: "bill".to_owned(), ..picked(letter(2, "a", "rejected")) };
        let behind = Known { subscriber: "bill".to_owned(), ..letter(3, "a", "behind") };
        let rows = [renamed, behind, picked(letter(4, "b", "rejected"))];
        let plan = redrive(&rows);
        assert_eq!((plan.members, plan.blocked), (vec![4], 1));
        assert_eq!(plan.unknown_subscribers, BTreeMap::from([("bill".to_owned(), 1)]));
    }

    #[test]
    fn a_discarded_dead_letter_is_redriven_if_selected_and_never_blocks() {
        let discarded = |row: Known| Known { state: "discarded".to_owned(), ..row };
        let rows = [picked(discarded(letter(1, "a", "rejected"))), picked(letter(2, "a", "rejected"))];
        assert_eq!(redrive(&rows), Plan { members: vec![1, 2], discarded: 1, ..Plan::default() });
    }

    #[test]
    fn a_discard_includes_only_the_selected_dead_letters() {
        let done = Known { state: "discarded".to_owned(), ..picked(letter(3, "a", "rejected")) };
        let rows = [picked(letter(1, "a", "rejected")), letter(2, "a", "behind"), done];
        assert_eq!(Plan::discard(&rows), Plan { members: vec![1], already_settled: 1, ..Plan::default() });
    }
}
