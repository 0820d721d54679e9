//! Reports like findings together, under the open step that they hold up if there is one.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use envelope::ids;
use protocol::explain::Blocker;
use serde::Serialize;
use uuid::Uuid;

use super::Cause;
use crate::event::any_of_service;
use crate::inquiry::{Inquiry, Place};
use crate::parts::{NAMES_MAX, OpenPart, Tally, some_of};

/// Why an event has not come, and for which parts of the flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The service that has the delivery or the event, or that owes the step.
    pub service: String,
    /// The events that the step expects, `<domain>.<event>`; without a step, those that the subscriber may publish.
    pub expect: Vec<String>,
    /// The cause, as found for the first of the parts. That of the others has the same [signature](Cause::signature).
    #[serde(flatten)]
    pub cause: Cause,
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
    pub(super) service: &'a str,
    pub(super) expect: Vec<String>,
    pub(super) cause: Cause,
    pub(super) key: &'a str,
    pub(super) place: Option<Place>,
}

impl Diagnosis {
    pub(crate) fn new(service: &str, expect: Vec<String>, cause: Cause) -> Self {
        let service = service.to_owned();
        Self { service, expect, cause, tally: None, parts: Vec::new(), keys: Vec::new(), blocker: None }
    }
}

/// One diagnosis for each sort of finding, the greatest obstacle first.
pub(super) fn diagnoses(flow_id: Uuid, inquiry: &Inquiry<'_>, mut findings: Vec<Finding<'_>>) -> Vec<Diagnosis> {
    findings.sort_by_key(|it| (it.cause.rank(), it.place.map_or(usize::MAX, |place| place.step), it.expect.is_empty()));
    // A service takes a key's events in turn, so those that merely have not been handled add nothing to the first
    // finding.
    let mut lanes = HashSet::new();
    findings.retain(|it| {
        let is_first = lanes.insert((it.service, it.key, it.place.and_then(|place| place.part)));
        is_first || it.cause.is_certain() || it.cause.needs_a_person()
    });
    let mut groups: Vec<Vec<Finding<'_>>> = Vec::new();
    let mut positions = HashMap::new();
    for finding in findings {
        let sort = (finding.service, finding.cause.signature(), finding.place.map(|place| place.step));
        let position = *positions.entry(sort).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(finding),
            None => groups.push(vec![finding]),
        }
    }
    groups.iter().map(|group| together(flow_id, inquiry, group)).collect()
}

fn together(flow_id: Uuid, inquiry: &Inquiry<'_>, group: &[Finding<'_>]) -> Diagnosis {
    let Finding { service, expect, cause, place, .. } = &group[0];
    let open = place.map(|place| &inquiry.steps[place.step]);
    let expect = open.map_or(expect, |open| &open.step.expect);
    let mut diagnosis = Diagnosis::new(service, expect.clone(), cause.clone());
    if let Some(parts) = open.and_then(|open| open.parts.as_ref()) {
        let positions: Option<BTreeSet<usize>> = group.iter().map(|finding| finding.place?.part).collect();
        diagnosis.tally = Some(parts.tally);
        diagnosis.parts = match positions {
            Some(positions) => positions.into_iter().map(|position| parts.open[position].clone()).collect(),
            None => parts.open.clone(),
        };
    } else {
        let keys: BTreeSet<&str> = group.iter().map(|finding| finding.key).collect();
        diagnosis.keys = keys.into_iter().filter(|key| !ids::is_flow_of(flow_id, key)).map(str::to_owned).collect();
    }
    diagnosis
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, expect, cause, .. } = self;
        f.write_str(&any_of_service(expect, service))?;
        if let Some(tally) = self.tally {
            write!(f, " for {} ({tally})", OpenPart::names(&self.parts))?;
        } else if !self.keys.is_empty() {
            write!(f, " for {}", some_of(self.keys.iter().map(String::as_str), NAMES_MAX))?;
        }
        write!(f, ": {}", cause.text_behind(service, self.blocker.as_ref()))
    }
}
