//! Groups flows by what holds them up. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cli_base::output::{Escaped, duration};
use envelope::Timestamp;
use flows::diagnosis::Cause;
use flows::{Blocker, OpenPart, Tally, Wait, Waits, display_name};
use serde::{Serialize, Serializer};
use uuid::Uuid;

use super::oldest::{Member, Oldest};
use super::uncovered::some_of;

/// One cause of one flow.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Finding {
    pub(super) service: String,
    /// Empty if no event is known that would end the wait, as for the dead letter of a finished flow.
    expect: Vec<String>,
    #[serde(flatten)]
    cause: Tagged,
    /// The delivery that blocks the flow's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocker: Option<Blocker>,
    /// The wait itself, and the flow's others that are about no delivery, such as a join's open parts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits: Vec<Wait>,
    #[serde(skip)]
    pub(super) signature: String,
    #[serde(skip)]
    lines: Vec<String>,
    #[serde(skip)]
    parts: Option<(Tally, Vec<OpenPart>)>,
}

/// The key `cause` of a finding, and the further keys of that cause.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
enum Tagged {
    Delivery(Cause),
    Other { cause: &'static str },
}

impl Finding {
    /// One for each cause among a flow's waits.
    pub(super) fn of_waits(all: &Waits) -> Vec<Self> {
        let causes = all.causes();
        let details: Vec<&Wait> = all.waits.iter().filter(|wait| !causes.contains(wait)).collect();
        causes.iter().map(|wait| Self::of_wait(wait, &details)).collect()
    }

    fn of_wait(wait: &Wait, details: &[&Wait]) -> Self {
        let diagnosis = wait.diagnosis();
        let mut lines = match diagnosis {
            Some(it) => vec![it.cause.text_behind(&it.service, it.blocker.as_ref())],
            None => vec![Escaped(wait).to_string()],
        };
        let keys = diagnosis.map(|it| &it.keys).filter(|keys| !keys.is_empty());
        let mut notes = Vec::from_iter(keys.map(|keys| about(keys)));
        notes.extend(wait.notes());
        notes.extend(details.iter().map(ToString::to_string));
        lines.extend(notes.iter().map(|note| Escaped(note).to_string()));
        Self {
            service: wait.service().to_owned(),
            expect: wait.expect().to_vec(),
            cause: diagnosis.map_or(Tagged::Other { cause: wait.code() }, |it| Tagged::Delivery(it.cause.clone())),
            blocker: diagnosis.and_then(|it| it.blocker.clone()),
            waits: std::iter::once(wait).chain(details.iter().copied()).cloned().collect(),
            signature: wait.signature(),
            lines,
            parts: diagnosis.and_then(|it| Some((it.tally?, it.parts.clone()))),
        }
    }

    /// A cause that no wait has, and that names no step.
    pub(super) fn of_cause(service: &str, cause: Cause) -> Self {
        Self {
            service: service.to_owned(),
            expect: Vec::new(),
            blocker: None,
            waits: Vec::new(),
            signature: cause.signature(),
            lines: vec![cause.to_string()],
            parts: None,
            cause: Tagged::Delivery(cause),
        }
    }
}

fn about(keys: &[String]) -> String {
    match keys {
        [first, others @ ..] if !others.is_empty() => format!("about {first} and {} more", others.len()),
        _ => format!("about {}", keys.concat()),
    }
}

/// Flows that are held up by the same cause.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct Group {
    /// The cause, as found for the oldest flow. A blocker of the others has the same subscriber, and waits for the same
    /// reason.
    #[serde(flatten)]
    finding: Finding,
    oldest: Timestamp,
    newest: Timestamp,
    #[serde(flatten)]
    flows: Oldest,
    /// The parts that have this cause, for those of the flows that have parts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<FlowParts>,
    #[serde(skip)]
    age_ms: i64,
}

/// The open parts of one flow in a [`Group`].
#[derive(Debug, PartialEq, Serialize)]
struct FlowParts {
    flow_id: Uuid,
    #[serde(flatten)]
    tally: Tally,
    open: Vec<OpenPart>,
}

/// The key of a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Signature {
    service: String,
    cause: String,
    expected: Vec<String>,
    /// The subscriber that blocks the flows, and why.
    blocked_by: Option<(String, String)>,
}

/// Flows, grouped by cause.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<Signature, Group>);

impl Groups {
    pub(super) fn add(&mut self, flow: &Member, findings: Vec<Finding>, now: Timestamp) {
        let age_ms = now.unix_millis() - flow.started_at.unix_millis();
        let mut counted = BTreeSet::new();
        for mut finding in findings {
            let blocked_by = finding.blocker.as_ref().map(|blocker| (blocker.subscriber.clone(), blocker.why.clone()));
            let signature = Signature {
                service: finding.service.clone(),
                cause: finding.signature.clone(),
                expected: finding.expect.clone(),
                blocked_by,
            };
            let parts = finding.parts.take().map(|(tally, open)| FlowParts { flow_id: flow.flow_id, tally, open });
            let group = self.0.entry(signature.clone()).or_insert_with(|| Group {
                finding: finding.clone(),
                oldest: flow.started_at,
                newest: flow.started_at,
                flows: Oldest::default(),
                parts: Vec::new(),
                age_ms,
            });
            if flow.started_at < group.oldest {
                group.finding = finding;
                group.oldest = flow.started_at;
                group.age_ms = age_ms;
            }
            group.newest = group.newest.max(flow.started_at);
            if counted.insert(signature) {
                group.flows.add(flow);
            }
            let rank = |parts: &FlowParts| group.flows.flow_ids.iter().position(|id| *id == parts.flow_id);
            group.parts.extend(parts);
            group.parts.retain(|parts| rank(parts).is_some());
            group.parts.sort_by_cached_key(rank);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The groups, the largest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        let mut groups = Vec::from_iter(self.0.values());
        groups.sort_by_key(|group| std::cmp::Reverse(group.flows.count));
        groups.into_iter()
    }
}

impl Serialize for Groups {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { service, expect, cause, lines, waits, .. } = &self.finding;
        let owed: Vec<String> = expect.iter().map(|event| display_name(event)).collect();
        let owed = match cause {
            _ if !owed.is_empty() => format!("{} of", owed.join(" or ")),
            Tagged::Delivery(cause) if cause.code() == "dead_letter" => "a dead letter of".to_owned(),
            _ => "waiting in".to_owned(),
        };
        writeln!(f, "{} x {owed} {service}, the oldest since {}", self.flows.count, duration(self.age_ms))?;
        for (number, line) in lines.iter().enumerate() {
            writeln!(f, "{}{line}", if number == 0 { "  " } else { "    " })?;
        }
        // A step that a join answers has no answer until the last, which would contradict the join's own count.
        let has_join = waits.iter().any(|wait| matches!(wait, Wait::Join { .. }) && wait.service() == service);
        let line = |(flow_id, key): (&Uuid, &String)| {
            let parts = self.parts.iter().filter(|it| it.flow_id == *flow_id && (it.tally.answered > 0 || !has_join));
            let parts = parts.map(|it| format!(": {}, open: {}", it.tally, Escaped(OpenPart::names(&it.open))));
            format!("{key}{}", parts.collect::<String>())
        };
        some_of(f, &Vec::from_iter(self.flows.flow_ids.iter().zip(&self.flows.keys).map(line)), self.flows.count)
    }
}
