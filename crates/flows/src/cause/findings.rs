//! Reports like findings together, under the open step that they hold up if there is one.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use control::explain::Blocker;
use envelope::ids;
use serde::Serialize;
use uuid::Uuid;

use super::{Cause, Why};
use crate::event::any_of_service;
use crate::inquiry::{Inquiry, Place};
use crate::parts::{NAMES_MAX, OpenPart, Tally, some_of};

/// Why an event has not come, and for which parts of the flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The cause, as found for the first of the parts. That of the others has the same [signature](Cause::signature).
    #[serde(flatten)]
    pub why: Why,
    /// How far the step has come, if it has parts.
    #[serde(flatten)]
    pub tally: Option<Tally>,
    /// The open parts that have this cause.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<OpenPart>,
    /// Where no declared step has parts: the keys that have this cause, except the flow's own.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The delivery that blocks the key. That of a parked delivery is set by [`Blockers::name`](crate::Blockers::name).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocker: Option<Blocker>,
}

/// The state of one delivery, or of one event in an outbox.
pub(super) struct Finding<'a> {
    pub(super) why: Why,
    pub(super) key: &'a str,
    pub(super) place: Option<Place>,
}

impl Diagnosis {
    pub(crate) fn new(service: &str, expect: Vec<String>, cause: Cause) -> Self {
        let why = Why { service: service.to_owned(), expect, cause };
        Self { why, tally: None, parts: Vec::new(), keys: Vec::new(), blocker: None }
    }
}

/// One diagnosis for each sort of finding, the greatest obstacle first.
pub(super) fn diagnoses(flow_id: Uuid, inquiry: &Inquiry<'_>, mut findings: Vec<Finding<'_>>) -> Vec<Diagnosis> {
    findings.sort_by_key(|Finding { why, place, .. }| {
        (why.cause.rank(), place.map_or(usize::MAX, |place| place.step), why.expect.is_empty())
    });
    // A service takes a key's events in turn, so those that merely have not been handled add nothing to the first
    // finding.
    let mut lanes = HashSet::new();
    findings.retain(|it| {
        let is_first = lanes.insert((it.why.service.clone(), it.key, it.place.and_then(|place| place.part)));
        is_first || it.why.cause.is_certain() || it.why.cause.needs_a_person()
    });
    let mut groups: Vec<Vec<Finding<'_>>> = Vec::new();
    let mut positions = HashMap::new();
    for finding in findings {
        let sort = (finding.why.service.clone(), finding.why.cause.signature(), finding.place.map(|place| place.step));
        let position = *positions.entry(sort).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups.iter().map(|group| together(flow_id, inquiry, group)).collect()
}

fn together(flow_id: Uuid, inquiry: &Inquiry<'_>, group: &[Finding<'_>]) -> Diagnosis {
    let Finding { why, place, .. } = &group[0];
    let open = place.map(|place| &inquiry.steps[place.step]);
    let expect = open.map_or(&why.expect, |open| &open.step.expect);
    let mut diagnosis = Diagnosis::new(&why.service, expect.clone(), why.cause.clone());
    if let Some(parts) = open.and_then(|open| open.parts.as_ref()) {
        let positions: Option<BTreeSet<usize>> = group.iter().map(|finding| finding.place?.part).collect();
        diagnosis.tally = Some(parts.tally);
        diagnosis.parts = match positions {
            Some(positions) => positions.into_iter().map(|position| parts.open[position].clone()).collect(),
            None => parts.open.clone(),
        };
    } else {
        let keys: BTreeSet<&str> = group.iter().map(|finding| finding.key).collect();
        diagnosis.keys = keys.into_iter().filter(|key| ids::flow(key) != flow_id).map(str::to_owned).collect();
    }
    diagnosis
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Why { service, expect, cause } = &self.why;
        f.write_str(&any_of_service(expect, service))?;
        if let Some(tally) = self.tally {
            write!(f, " for {} ({tally})", OpenPart::names(&self.parts))?;
        } else if !self.keys.is_empty() {
            write!(f, " for {}", some_of(self.keys.iter().map(String::as_str), NAMES_MAX))?;
        }
        write!(f, ": {}", cause.text_behind(service, self.blocker.as_ref()))
    }
}
