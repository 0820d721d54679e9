//! The preview and the result of an erasure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use flows::timeline::section;
use serde::Serialize;
use uuid::Uuid;

use super::stores::Survey;
use crate::base::output::Escaped;
use crate::client::services::Missing;

/// The text names this many flows; the JSON has them all.
const FLOWS_SHOWN: usize = 20;

/// Numbers of records, by `<service>/<table>` or by stream.
type Counts = BTreeMap<String, u64>;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// Null for a preview.
    erasure_id: Option<Uuid>,
    flows: BTreeSet<Uuid>,
    found: Counts,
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
        Self {
            erasure_id: None,
            flows: survey.total().flows,
            found,
            open: survey.open.clone(),
            remaining: Counts::new(),
            skipped: skipped.to_vec(),
            missing: survey.services.missing.clone(),
        }
    }

    /// Turns a preview into the result, given the search `after` the erasure.
    pub(super) fn erased(self, id: Uuid, after: Self) -> Self {
        Self { erasure_id: Some(id), remaining: after.found, missing: after.missing, ..self }
    }

    pub(super) fn records(&self) -> u64 {
        self.found.values().sum()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.remaining.is_empty() && self.missing.is_nothing()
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
        section(f, "open", self.open.iter().map(|line| Escaped(line).to_string()))?;
        let skipped = self.skipped.iter().map(|service| (service.as_str(), "skipped"));
        let absent = Vec::from_iter(skipped.chain(self.missing.by_name())).into_iter();
        section(f, "not searched", absent.map(|(service, why)| format!("{}: {}", Escaped(service), Escaped(why))))?;
        section(f, "written meanwhile", self.remaining.iter().map(line))?;
        match self.erasure_id {
            Some(id) if self.is_complete() => write!(f, "\nerasure {id} is done: another search found nothing"),
            Some(id) => write!(f, "\nerasure {id} is unfinished: repeat the command"),
            None => Ok(()),
        }
    }
}
