//! Turns the result of a replay into the flow that `--update` writes.

use std::collections::BTreeSet;

use crate::{Delivery, Ending, Flow, Replayed, Services, StoredEvent, Turn};

impl Replayed {
    /// The flow to expect from now on: what happened, with the captured states. An event that has not changed keeps its
    /// captured line, so that a diff of the file shows the change alone.
    pub fn into_expectation(self, captured: &Flow, services: &Services) -> Flow {
        let Flow { events, mut deliveries, mut turns, .. } = self.flow;
        let varying = captured.notes().varying;
        let is_same = |old: &&StoredEvent, new: &StoredEvent| {
            crate::compare::stable_changes((captured, old), (captured, new), &varying).is_empty()
        };
        let keep = |new: StoredEvent| captured.event(new.id()).filter(|old| is_same(old, &new)).cloned().unwrap_or(new);
        let events: Vec<StoredEvent> = events.into_iter().map(keep).collect();
        let is_there = |delivery: &&Delivery| events.iter().any(|event| event.occurrence() == delivery.event);
        let is_stepped = |old: &Delivery| matches!(services.get(&old.service), Some(Some(_)));
        let untouched = |old: &&Delivery| old.ending == Ending::Pending || !is_stepped(old);
        deliveries.retain(|delivery| delivery.ending != Ending::Handled);
        deliveries.extend(captured.deliveries.iter().filter(is_there).filter(untouched).cloned());
        let place = |turn: &Turn| events.iter().position(|event| event.occurrence() == turn.event);
        let in_stream_order =
            |service: &String| turns.iter().filter(|it| it.service == *service).filter_map(place).is_sorted();
        let plain: BTreeSet<String> = turns.iter().map(|turn| turn.service.clone()).filter(in_stream_order).collect();
        turns.retain(|turn| !plain.contains(&turn.service));
        // A request that is refused leaves no record.
        let mut states = captured.states.clone();
        self.refused.iter().for_each(|(request, _)| request.remove_from(&mut states));
        Flow { id: captured.id, states, events, deliveries, turns }
    }
}
