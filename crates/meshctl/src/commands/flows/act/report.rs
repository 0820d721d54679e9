//! Shows the acts of one command, with their personal values masked.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use capture::personal::Scope;
use cli_base::output::table;
use envelope::json::Json;
use flows::operator::{Batch, PlannedAct, Status, Wish};
use serde::Serialize;
use uuid::Uuid;

use super::chosen::Chosen;

/// A preview, or the outcomes. The acts that need attention come last.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    operation_id: Uuid,
    acts: Vec<Entry>,
}

/// One act.
#[derive(Debug, Serialize)]
struct Entry {
    flow_id: Uuid,
    /// The key that started the flow.
    flow: String,
    /// Whether the flow had finished. A filter may select more such flows than the operator expects.
    finished: bool,
    service: String,
    key: String,
    act_id: Uuid,
    what: String,
    outcome: Status,
    /// Why it is not applied, or a warning about one that is.
    detail: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits: Vec<String>,
    /// The body of the event to publish.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    correction: Option<Correction>,
}

/// A saga's state around a correction.
#[derive(Debug, Serialize)]
struct Correction {
    revision: String,
    before: Json,
    after: Json,
}

impl Report {
    /// `flows` are those that the batch was planned for.
    pub(super) fn new(batch: &Batch, flows: &[Chosen], personal_fields: &BTreeSet<String>) -> Self {
        let flows: HashMap<Uuid, &Chosen> = flows.iter().map(|flow| (flow.target.flow_id, flow)).collect();
        let entry = |act: &PlannedAct| Entry::new(act, &batch.wish, flows[&act.flow_id], personal_fields);
        let mut acts = Vec::from_iter(batch.acts.iter().map(entry));
        acts.sort_by_key(|entry| entry.outcome);
        Self { operation_id: batch.operation_id, acts }
    }
}

impl Entry {
    fn new(act: &PlannedAct, wish: &Wish, flow: &Chosen, personal_fields: &BTreeSet<String>) -> Self {
        let body = act.preview.as_ref().and_then(|preview| preview.events.last()).map(|event| &event.body);
        let state = act.preview.as_ref().and_then(|preview| preview.state.as_ref());
        let mut personal = flow.personal.clone();
        for json in body.into_iter().chain(state.into_iter().flat_map(|state| [&state.before, &state.after])) {
            personal.learn(json.as_bytes(), personal_fields);
        }
        let masked = |text: &String| {
            let mut json = Json::parse(text.as_bytes()).unwrap_or_default();
            personal.mask_json(&mut json, personal_fields);
            json
        };
        let detail = match act.status {
            Status::Applied | Status::AlreadyApplied if act.is_pending() => {
                Some("it is committed, but the stream does not have it yet: see `meshctl outbox`")
            }
            _ => act.detail.as_deref(),
        };
        Self {
            flow_id: act.flow_id,
            flow: flow.target.name.clone(),
            finished: flow.timeline.as_ref().is_some_and(|timeline| timeline.finished),
            service: wish.service().to_owned(),
            key: if act.key == flow.target.name { act.key.clone() } else { flow.personal.mask(&act.key, Scope::Key) },
            act_id: act.act_id,
            what: act.what.clone().unwrap_or_else(|| wish.purpose()),
            outcome: act.status,
            detail: detail.map(|detail| personal.mask(detail, Scope::Text)),
            remarks: act.remarks.clone(),
            waits: act.waits.clone(),
            data: body.map(masked),
            correction: state.map(|state| Correction {
                revision: state.revision.clone(),
                before: masked(&state.before),
                after: masked(&state.after),
            }),
        }
    }

    /// Its lines in a table. Only a preview has the bodies and the remarks.
    fn rows(&self) -> Vec<[String; 3]> {
        let mut what = self.what.clone();
        if self.key != self.flow {
            what += &format!(" [{}]", self.key);
        }
        let mut flow = self.flow.clone();
        let mut below = Vec::from_iter(self.detail.clone());
        if matches!(self.outcome, Status::WouldApply | Status::Applied) {
            below.extend(self.waits.iter().cloned());
        }
        if self.outcome == Status::WouldApply {
            if self.finished {
                flow.push_str(" (finished)");
            }
            what.extend(self.data.as_ref().map(|data| format!(" {data}")));
            if let Some(Correction { revision, before, after }) = &self.correction {
                what += &format!(", at revision {revision}");
                below.extend([format!("before: {before}"), format!("after:  {after}")]);
            }
            below.extend(self.remarks.iter().cloned());
        }
        let below = below.into_iter().map(|line| [String::new(), String::new(), format!("  {line}")]);
        std::iter::once([flow, self.label().to_owned(), what]).chain(below).collect()
    }

    /// Its outcome in words. An act whose event waits is committed, but has not taken effect.
    fn label(&self) -> &'static str {
        match self.outcome {
            Status::WouldApply if !self.waits.is_empty() => "to queue",
            Status::WouldApply => "to apply",
            Status::Applied if !self.waits.is_empty() => "queued",
            Status::Applied => "applied",
            Status::AlreadyApplied => "already applied",
            Status::Refused => "refused",
            Status::NotSent => "not sent",
            _ => "unknown",
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.acts.is_empty() {
            return f.write_str("no flow is selected; `meshctl flows list` takes the same filters");
        }
        f.write_str(&table("", self.acts.iter().flat_map(Entry::rows)))?;
        if self.acts.len() > 1 {
            let mut counts: BTreeMap<(Status, &str), usize> = BTreeMap::new();
            self.acts.iter().for_each(|entry| *counts.entry((entry.outcome, entry.label())).or_default() += 1);
            let counts = Vec::from_iter(counts.into_iter().map(|((_, label), count)| format!("{count} {label}")));
            writeln!(f, "\n{}", counts.join(", "))?;
        }
        Ok(())
    }
}
