//! The preview and the result of an erasure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use capture::erasure::{ENCRYPTED_REPLIES, Similar};
use cli_base::output::Escaped;
use client::services::Missing;
use flows::timeline::section;
use serde::Serialize;
use uuid::Uuid;

use super::stores::Survey;

/// The text names this many flows; the JSON has them all.
const FLOWS_SHOWN: usize = 20;

const RAFT_LOG: &str = "the Raft log of the stream, until the servers compact it";

/// Numbers of records, by `<service>/<table>` or by stream.
type Counts = BTreeMap<String, u64>;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Null for a preview.
    erasure_id: Option<Uuid>,
    flows: BTreeSet<Uuid>,
    found: Counts,
    /// The fields that hold the value.
    fields: BTreeSet<String>,
    /// The similar texts that are erased too, by id.
    also: BTreeMap<String, String>,
    /// The similar texts that stay, by id.
    left: BTreeMap<String, Similar>,
    /// Whether more stay than are listed.
    more_left: bool,
    /// The ids in `left` of the saga states that may belong to the erased flows.
    undecided: BTreeSet<String>,
    beyond_reach: BTreeSet<String>,
    /// The most that each server writes to delete the messages.
    bytes_rewritten: u64,
    open: Vec<String>,
    /// The records that a search found after the erasure.
    remaining: Counts,
    skipped: Vec<String>,
    missing: Missing,
}

impl Report {
    pub(super) fn new(survey: &Survey, skipped: &[String]) -> Self {
        let mut found = survey.nats.counts.clone();
        for (service, answer) in &survey.services.answered {
            found.extend(answer.counts.iter().map(|(store, count)| (format!("{service}/{store}"), *count)));
        }
        let mut seen = survey.sightings.clone();
        seen.similar.retain(|id, _| !seen.chosen.contains_key(id));
        seen.undecided.retain(|id| !seen.chosen.contains_key(id));
        if survey.events.are_replicated() {
            seen.beyond_reach.insert(RAFT_LOG.to_owned());
        }
        Self {
            erasure_id: None,
            flows: survey.total().flows,
            found,
            fields: survey.sightings.all_fields(),
            also: seen.chosen,
            left: seen.similar,
            more_left: seen.has_more,
            undecided: seen.undecided,
            beyond_reach: seen.beyond_reach,
            bytes_rewritten: survey.events.bytes_rewritten(),
            open: survey.open.clone(),
            remaining: Counts::new(),
            skipped: skipped.to_vec(),
            missing: survey.services.missing.clone(),
        }
    }

    /// Turns a preview into the result, given the search `after` the erasure.
    pub(super) fn erased(self, id: Uuid, after: Self) -> Self {
        let Self { found: mut remaining, missing, left, more_left, undecided, .. } = after;
        // A value selects every encrypted reply, and a service with traffic has new ones at once.
        remaining.retain(|store, _| !store.ends_with(ENCRYPTED_REPLIES));
        Self { erasure_id: Some(id), remaining, missing, left, more_left, undecided, ..self }
    }

    pub(super) fn records(&self) -> u64 {
        self.found.values().sum()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.remaining.is_empty() && self.undecided.is_empty() && self.missing.is_nothing()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |(store, count): (&String, &u64)| format!("{count:>5}  {}", Escaped(store));
        writeln!(f, "records found: {}, flows: {}", self.records(), self.flows.len())?;
        section(f, "records", self.found.iter().map(line))?;
        let more = (self.flows.len() > FLOWS_SHOWN).then(|| "and more, which --json lists".to_owned());
        let flows = Vec::from_iter(self.flows.iter().take(FLOWS_SHOWN).map(Uuid::to_string).chain(more));
        section(f, "flows", flows.into_iter())?;
        section(f, "fields that hold the value", self.fields.iter().cloned())?;
        section(f, "similar, and erased too", self.also.iter().map(|(id, text)| format!("{id}  {text}")))?;
        let more = self.more_left.then(|| "and more: deal with these, and repeat the command".to_owned());
        let left = Vec::from_iter(self.left.iter().map(|(id, similar)| similar_line(id, similar)).chain(more));
        section(f, "similar, and left unless --also has its id", left.into_iter())?;
        section(f, "of those, saga states that may belong to these flows", self.undecided.iter().cloned())?;
        section(f, "copies may stay in", self.beyond_reach.iter().cloned())?;
        section(f, "open", self.open.iter().map(|line| Escaped(line).to_string()))?;
        let skipped = self.skipped.iter().map(|service| (service.as_str(), "skipped"));
        let absent = Vec::from_iter(skipped.chain(self.missing.by_name())).into_iter();
        section(f, "not searched", absent.map(|(service, why)| format!("{}: {}", Escaped(service), Escaped(why))))?;
        section(f, "written meanwhile", self.remaining.iter().map(line))?;
        match self.erasure_id {
            Some(id) if !self.undecided.is_empty() => write!(
                f,
                "\nerasure {id} has left saga states with a flow's key: erase each that is the flow's with --flow FLOW_ID --also ID"
            ),
            Some(id) if !self.is_complete() => write!(f, "\nerasure {id} is unfinished: repeat the command"),
            Some(id) if self.left.is_empty() => write!(f, "\nerasure {id} is done: another search found nothing"),
            Some(id) => write!(f, "\nerasure {id} is done, but similar texts are left: check whose they are"),
            None if self.bytes_rewritten == 0 => Ok(()),
            None => write!(
                f,
                "\nNATS rewrites a block for each deleted event, up to {} MB in all, and publishers wait for each",
                self.bytes_rewritten.div_ceil(1 << 20)
            ),
        }
    }
}

/// The id, the text, and where it is.
fn similar_line(id: &str, similar: &Similar) -> String {
    let stores = Vec::from_iter(similar.records.iter().map(|(store, count)| format!("{count} in {store}")));
    let flow = similar.flows.first().map(|flow| format!("; such as flow {flow}")).unwrap_or_default();
    format!("{id}  {}  ({}{flow})", similar.text, stores.join(", "))
}
