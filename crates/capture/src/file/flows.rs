//! Groups the lines of a capture or of a plain log into flows.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;
use uuid::Uuid;

use super::line::{DeliveryLine, EventLine, StateLine};
use super::{FileError, at};
use crate::writes::{self, WritesByStart};
use crate::{Capture, Delivery, Flow, Header, Notes, StoredEvent, Turn, notes};

/// Sorts lines into their flows.
#[derive(Default)]
pub(super) struct Flows {
    pub(super) all: Vec<Flow>,
    by_id: HashMap<Uuid, usize>,
    by_occurrence: HashMap<Uuid, usize>,
    lines: BTreeMap<Uuid, usize>,
}

impl Flows {
    pub(super) fn has(&self, id: Uuid) -> bool {
        self.by_id.contains_key(&id)
    }

    /// Adds an event of a plain log. A flow that another one in the log has started is replayed with that one.
    pub(super) fn add(&mut self, event: StoredEvent, number: usize) -> &mut Flow {
        let id = event.metadata().correlation_id;
        if let Some(index) = event.metadata().started_by().and_then(|starter| self.by_id.get(&starter)).copied() {
            self.by_id.entry(id).or_insert(index);
        }
        self.add_to(id, event, number)
    }

    /// Adds an event to the flow `id`, unless it is a second copy of one. Returns that flow.
    fn add_to(&mut self, id: Uuid, event: StoredEvent, number: usize) -> &mut Flow {
        let index = *self.by_id.entry(id).or_insert_with(|| {
            self.all.push(Flow { id, ..Flow::default() });
            self.all.len() - 1
        });
        self.by_occurrence.insert(event.occurrence(), index);
        if *self.lines.entry(event.id()).or_insert(number) == number && self.all[index].event(event.id()).is_none() {
            insert(&mut self.all[index].events, event);
        }
        &mut self.all[index]
    }

    pub(super) fn add_line(&mut self, mut line: EventLine, number: usize) -> Result<(), FileError> {
        let turns = std::mem::take(&mut line.turns);
        let named_flow = line.flow;
        let event = StoredEvent::try_from(line).map_err(|problem| at(number, problem))?;
        let occurrence = event.occurrence();
        let flow = self.add_to(named_flow.unwrap_or(event.metadata().correlation_id), event, number);
        for (who, position) in turns {
            let wrong = || at(number, format!("{who:?} in `turns` is not of the form <service>/<name>"));
            let (service, name) = who.split_once('/').ok_or_else(wrong)?;
            flow.turns.push(Turn { event: occurrence, service: service.to_owned(), name: name.to_owned(), position });
        }
        Ok(())
    }

    pub(super) fn add_state(
        &mut self,
        StateLine { flow, service, data, .. }: StateLine,
        number: usize,
    ) -> Result<(), FileError> {
        let index = self.by_id.get(&flow).ok_or_else(|| at(number, format!("no event is of the flow {flow}")))?;
        if service == notes::OWNER {
            Notes::deserialize(&data).map_err(|error| at(number, format!("the notes: {error}")))?;
        }
        if service == writes::OWNER {
            WritesByStart::deserialize(&data).map_err(|error| at(number, format!("the writes: {error}")))?;
        }
        match self.all[*index].states.insert(service, data) {
            None => Ok(()),
            Some(_) => Err(at(number, "this service has a state for this flow on an earlier line")),
        }
    }

    pub(super) fn add_delivery(&mut self, line: DeliveryLine, number: usize) -> Result<(), FileError> {
        let DeliveryLine { service, subscriber, state: ending, reason, error, event, .. } = line;
        let index = self.by_occurrence.get(&event).ok_or_else(|| at(number, format!("no event has the id {event}")))?;
        self.all[*index].deliveries.push(Delivery { service, subscriber, event, ending, reason, error });
        Ok(())
    }

    pub(super) fn into_capture(self, header: Option<Header>) -> Capture {
        Capture { header, flows: self.all, lines: self.lines }
    }
}

/// Appends an event. The record of an act has a key of its own, so the event that the act published may have reached
/// the stream first. The record is put back in front of it, because a replay begins a transaction with its first event.
fn insert(events: &mut Vec<StoredEvent>, event: StoredEvent) {
    let is_effect = |earlier: &StoredEvent| earlier.metadata().causation_id == Some(event.id());
    let overtaken_at = if event.is_act_record() { events.iter().position(is_effect) } else { None };
    events.insert(overtaken_at.unwrap_or(events.len()), event);
}
