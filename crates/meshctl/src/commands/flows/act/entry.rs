//! One act in a preview or a report, with its personal values masked.

use std::collections::BTreeSet;

use control::act::{Act, Action, Applied, Preview};
use envelope::json::Json;
use flows::{Outlook, acts};
use replay::personal::{PersonalValues, Scope};
use serde::Serialize;
use uuid::Uuid;

/// How far an act has come. A report lists the acts in this order, so that those which need attention come last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Status {
    WouldApply,
    Applied,
    /// An earlier run with the same operation id has applied it.
    AlreadyApplied,
    Refused,
    /// The service had stopped answering before its turn.
    NotSent,
    /// It was sent, and may or may not be applied.
    Unknown,
}

/// One act.
#[derive(Debug, Serialize)]
pub(super) struct Entry {
    pub(super) flow_id: Uuid,
    /// The key that started the flow.
    pub(super) flow: String,
    /// Whether the flow had finished. A filter may select more such flows than the operator expects.
    pub(super) finished: bool,
    pub(super) service: String,
    /// The key of the event or of the saga's state.
    pub(super) key: String,
    /// The id of its record.
    pub(super) act_id: Uuid,
    pub(super) what: String,
    pub(super) outcome: Status,
    /// Why it is not applied, or a warning about one that is.
    pub(super) detail: Option<String>,
    /// The consequences that the preview has shown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) remarks: Vec<String>,
    /// The waits of its event, as the preview has found them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) waits: Vec<String>,
    /// The occurrence ids and types of the flow's events about its key.
    #[serde(skip)]
    pub(super) earlier: Vec<(Uuid, String)>,
    /// The body of the event to publish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) correction: Option<Correction>,
    /// The request, while it is still to be applied.
    #[serde(skip)]
    pub(super) act: Option<Act>,
    #[serde(skip)]
    pub(super) personal: PersonalValues,
}

/// A saga's state around a correction.
#[derive(Debug, Serialize)]
pub(super) struct Correction {
    revision: String,
    before: Json,
    after: Json,
}

impl Entry {
    /// Takes in the service's preview. A correction is bound to the state that the preview has.
    pub(super) fn previewed(&mut self, preview: &Preview, outlook: Outlook, personal_fields: &BTreeSet<String>) {
        let Some(act) = &mut self.act else { return };
        if let (Action::Correct { revision, .. }, Some(state)) = (&mut act.action, &preview.state) {
            revision.get_or_insert_with(|| state.revision.clone());
        }
        self.what = acts::wish(&act.action, preview);
        self.remarks.extend(acts::remarks(preview));
        self.remarks.extend(outlook.remarks);
        self.waits = outlook.waits;

        let body = preview.events.last().map(|event| &event.body);
        let states = preview.state.iter().flat_map(|state| [&state.before, &state.after]);
        for json in body.into_iter().chain(states) {
            self.personal.learn(json.as_bytes(), personal_fields);
        }
        let masked = |text: &String| {
            let mut json = Json::parse(text.as_bytes()).unwrap_or_default();
            self.personal.mask_json(&mut json, personal_fields);
            json
        };
        self.data = body.map(masked);
        self.correction = preview.state.as_ref().map(|state| Correction {
            revision: state.revision.clone(),
            before: masked(&state.before),
            after: masked(&state.after),
        });
    }

    pub(super) fn applied(&mut self, reply: Applied) {
        let status = if reply.is_repeat { Status::AlreadyApplied } else { Status::Applied };
        let warning = "it is committed, but the stream does not have it yet: see `meshctl outbox`";
        self.settle(status, (!reply.is_in_stream).then_some(warning));
    }

    /// Ends the act, so that it is not sent any more.
    pub(super) fn settle(&mut self, outcome: Status, detail: Option<&str>) {
        self.act = None;
        self.outcome = outcome;
        self.detail = detail.map(|detail| self.personal.mask(detail, Scope::Text));
    }

    /// Its lines in a table. Only a preview has the bodies and the remarks.
    pub(super) fn rows(&self) -> Vec<[String; 3]> {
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
            flow.extend(self.finished.then_some(" (finished)"));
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
    pub(super) fn label(&self) -> &'static str {
        match self.outcome {
            Status::WouldApply if !self.waits.is_empty() => "to queue",
            Status::WouldApply => "to apply",
            Status::Applied if !self.waits.is_empty() => "queued",
            Status::Applied => "applied",
            Status::AlreadyApplied => "already applied",
            Status::Refused => "refused",
            Status::NotSent => "not sent",
            Status::Unknown => "unknown",
        }
    }
}
