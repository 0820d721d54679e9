//! Selects the records of an erasure. A record that holds the value is selected; one that only resembles it is listed.

use std::collections::BTreeMap;

use envelope::ids;
use uuid::Uuid;

use super::sightings::id_of;
use super::{ENCRYPTED_REPLIES, Record, Request, Scope, SearchResult, Sightings, state_id};
use crate::personal::{BadValue, Needle, Resemblance, pieces};

/// Selects the records for one request.
#[derive(Debug)]
pub struct Search<'a> {
    /// The request.
    pub request: &'a Request,
    /// The records that were selected so far.
    pub found: SearchResult,
    /// The texts that were seen so far.
    pub sightings: Sightings,
    scope: Scope,
    value: Option<(Needle, Resemblance)>,
}

impl<'a> Search<'a> {
    /// Starts a search of all records, in which no similar text is chosen.
    ///
    /// # Errors
    /// When the request's value cannot be searched for.
    pub fn new(request: &'a Request) -> Result<Self, BadValue> {
        Self::within(request, Scope::default())
    }

    /// Starts a search of the records in `scope`.
    ///
    /// # Errors
    /// When the request's value cannot be searched for.
    pub fn within(request: &'a Request, scope: Scope) -> Result<Self, BadValue> {
        let needle = request.query.value.as_deref().map(Needle::new).transpose()?;
        let resemblance = needle.as_ref().map(|needle| Resemblance::new(needle.spelling()));
        let value = needle.zip(resemblance);
        Ok(Self { request, found: SearchResult::default(), sightings: Sightings::default(), scope, value })
    }

    /// Whether an event's text holds the value, or a chosen similar text.
    pub fn is_quoted_in(&self, text: &[u8]) -> bool {
        let event = Record { flow: Some(Uuid::nil()), text, ..Record::default() };
        examine(self.value.as_ref(), &self.scope, "", &event, &mut Sightings::default())
    }

    /// Whether the text has the value's letters anywhere, and so may give it away.
    pub fn resembles(&self, text: &str) -> bool {
        self.value.as_ref().is_some_and(|(_, resemblance)| !resemblance.excerpts(text).is_empty())
    }

    /// Whether the operator has chosen this text, of which a store cannot tell whose it is. If not, it is listed.
    pub fn is_chosen(&mut self, store: &str, text: &str) -> bool {
        self.sightings.saw_similar(&[text.to_owned()].into(), &self.scope.also, store, None)
    }

    /// Whether the record is selected; if so, it is counted for `store`. An order spares a flow that began after the
    /// preview, and unless it is forced, work that did.
    pub fn selects(&mut self, store: &str, record: &Record<'_>) -> bool {
        let Request { query, order, .. } = self.request;
        if !self.scope.covers(record.id()) {
            return false;
        }
        let mut is_quoted = || examine(self.value.as_ref(), &self.scope, store, record, &mut self.sightings);
        let is_selected = match record.flow {
            Some(flow) => query.flows.contains(&flow) || order.is_none() && is_quoted(),
            None => record.about.iter().any(|id| query.events.contains(id) || query.flows.contains(id)) || is_quoted(),
        };
        is_selected && self.take(store, record)
    }

    /// Like [`Search::selects`], for a reply that only its client can decrypt. Any such reply may hold a value.
    pub fn selects_encrypted(&mut self, reply: &Record<'_>) -> bool {
        match self.value {
            Some(_) => self.scope.covers(reply.id()) && self.take(ENCRYPTED_REPLIES, reply),
            None => self.selects(ENCRYPTED_REPLIES, reply),
        }
    }

    /// Like [`Search::selects`], for the saga state `name`, whose last step was in `last_flow`. A state belongs to that flow if
    /// they have the same key. An equal key alone proves nothing, since user 1 is not order 1, so the operator decides then.
    pub fn selects_state(&mut self, store: &str, name: &str, last_flow: Option<Uuid>, mut state: Record<'_>) -> bool {
        let query = &self.request.query;
        let key = name.split_once(' ').map_or(name, |(_saga, key)| key);
        let is_key_named = query.events.contains(&state_id(key));
        if let Some(own) = key.parse().ok().or(last_flow.filter(|flow| ids::is_flow_of(*flow, key))) {
            if is_key_named {
                self.found.flows.insert(own);
            }
            state.about = vec![own];
            return self.selects(store, &state);
        }
        state.about = last_flow.is_none().then(|| state_id(key)).into_iter().collect();
        if self.selects(store, &state) {
            return true;
        }
        let namesake = query.flows.range(ids::namesakes(ids::flow(key))).next().copied();
        if namesake.is_none() {
            return false;
        }
        if self.sightings.saw_similar(&[name.to_owned()].into(), &self.scope.also, store, namesake) {
            return self.take(store, &state);
        }
        if last_flow.is_none() || is_key_named {
            self.sightings.undecided.insert(id_of(name));
        }
        false
    }

    /// Like [`Search::selects`], for the record of the last step of the saga state `name`, which decides about that state.
    pub fn selects_last_step(&mut self, store: &str, name: &str, step: &Record<'_>) -> bool {
        let is_selected = self.selects(store, step);
        if is_selected {
            self.sightings.chosen.insert(id_of(name), name.to_owned());
        }
        is_selected
    }

    /// Counts a selected record, unless the order spares it.
    fn take(&mut self, store: &str, record: &Record<'_>) -> bool {
        if record.is_open && self.request.order.as_ref().is_some_and(|order| !order.force) {
            return false;
        }
        *self.found.counts.entry(store.to_owned()).or_default() += 1;
        if record.is_open {
            self.found.open.insert(store.to_owned());
        }
        if let Some(flow) = record.flow {
            self.found.flows.insert(flow);
            self.found.events.extend(&record.about);
        }
        true
    }
}

/// Whether the record holds the value or a chosen text. Adds to `sightings` what it holds.
fn examine(
    value: Option<&(Needle, Resemblance)>,
    scope: &Scope,
    store: &str,
    record: &Record<'_>,
    sightings: &mut Sightings,
) -> bool {
    let Some((needle, resemblance)) = value.filter(|(_, it)| it.may_be_in(record.text)) else { return false };
    let (equal, others): (Vec<_>, Vec<_>) = pieces(record.text).into_iter().partition(|piece| needle.equals(piece));
    let mut holders: BTreeMap<String, &str> =
        equal.iter().filter_map(|piece| Some((piece.field.clone()?, piece.text.as_str()))).collect();
    // A key or a header usually repeats a field of the same record, so it counts only where no field has the value.
    if let Some(piece) = equal.first().filter(|_| holders.is_empty()) {
        holders.insert(format!("mesh.{}", if record.flow.is_some() { "headers" } else { store }), &piece.text);
    }
    let (named, unnamed): (Vec<_>, Vec<_>) =
        holders.into_iter().partition(|(field, _)| scope.fields.is_empty() || scope.fields.contains(field));
    for (field, _) in &named {
        sightings.saw_field(field, record.flow.is_some());
    }
    !named.is_empty() || {
        let unnamed = unnamed.iter().map(|(field, text)| format!("{field}: {text}"));
        let similar = unnamed.chain(others.iter().flat_map(|piece| resemblance.excerpts(&piece.text))).collect();
        sightings.saw_similar(&similar, &scope.also, store, record.flow)
    }
}
