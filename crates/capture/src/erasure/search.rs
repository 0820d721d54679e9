//! Selects the records of an erasure. A record that holds the value is selected; one that only resembles it is listed.

use std::collections::BTreeSet;

use super::{Record, Request, Scope, SearchResult, Sightings};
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

    /// Whether a record's text holds the value, or a chosen similar text.
    pub fn is_quoted_in(&self, text: &[u8]) -> bool {
        examine(self.value.as_ref(), &self.scope, "", &Record { text, ..Record::default() }, &mut Sightings::default())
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
        if !self.scope.covers(record.flow.or(record.about.first().copied()).unwrap_or_default()) {
            return false;
        }
        let mut is_quoted = || examine(self.value.as_ref(), &self.scope, store, record, &mut self.sightings);
        let is_selected = match record.flow {
            Some(flow) => query.flows.contains(&flow) || order.is_none() && is_quoted(),
            None => record.about.iter().any(|id| query.events.contains(id) || query.flows.contains(id)) || is_quoted(),
        };
        if !is_selected || record.is_open && order.as_ref().is_some_and(|order| !order.force) {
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
    equal.iter().filter_map(|piece| piece.field.as_deref()).for_each(|field| sightings.saw_field(field));
    !equal.is_empty() || {
        let similar: BTreeSet<String> = others.iter().flat_map(|piece| resemblance.excerpts(&piece.text)).collect();
        sightings.saw_similar(&similar, &scope.also, store, record.flow)
    }
}
