//! Previews the acts of one command at their service, and applies exactly those.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Progress, table};
use client::broker::{Broker, RequestError};
use client::control::ask_for;
use client::declarations::Declarations;
use control::act::{APPLIES_AT_ONCE, Action, Applied, ApplyRequest, Choices, ListRequest, Preview};
use control::holdup::{Holdups, HoldupsRequest};
use control::{Endpoint, Extension};
use flows::{Outlooks, acts};
use futures_util::future::{join_all, try_join_all};
use jsonschema::Validator;
use mesh::patience;
use replay::personal::Scope;
use serde::Serialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::chosen::Chosen;
use super::entry::{Entry, Status};

/// The acts of one command, with their outcomes so far. They are of one kind, and one service carries them out.
#[derive(Debug, Serialize)]
pub(super) struct Batch {
    pub(super) operation_id: Uuid,
    acts: Vec<Entry>,
    #[serde(skip)]
    service: String,
    /// The subcommand with its event or saga, such as `fire seats.hold_expired`.
    #[serde(skip)]
    purpose: String,
    /// The schema of the event to publish. A service in Rust checks a body by its type, which knows no ranges or
    /// patterns.
    #[serde(skip)]
    pub(super) contract: Option<Validator>,
}

/// Asks a service what an operator can do in a flow.
pub(super) async fn choices(broker: &Broker, service: &str, flow_id: Uuid) -> anyhow::Result<Choices> {
    let choices = ask_for(broker, service, Extension::ActList.name(), &json!(ListRequest { flow_id })).await;
    choices.map_err(|error| unanswered(service, error))
}

impl Batch {
    pub(super) fn new(operation_id: Uuid, service: &str, purpose: String) -> Self {
        Self { operation_id, acts: Vec::new(), service: service.to_owned(), purpose, contract: None }
    }

    /// Adds an act about a key of a flow, or the reason why there can be none.
    pub(super) fn add(&mut self, flow: &Chosen, key: &str, action: Result<Action, String>, remarks: Vec<String>) {
        let act_id = acts::id(self.operation_id, flow.flow_id, &self.purpose, key);
        let mut entry = Entry {
            flow_id: flow.flow_id,
            flow: flow.name.clone(),
            finished: flow.timeline.as_ref().is_some_and(|timeline| timeline.finished),
            service: self.service.clone(),
            key: if key == flow.name { key.to_owned() } else { flow.personal.mask(key, Scope::Key) },
            act_id,
            what: self.purpose.clone(),
            outcome: Status::WouldApply,
            detail: None,
            remarks,
            waits: Vec::new(),
            earlier: flow.events_about(key),
            data: None,
            correction: None,
            act: None,
            personal: flow.personal.clone(),
        };
        match action {
            // Its preview would mislead, since the act has changed what it was about.
            _ if flow.has_record(act_id) => entry.settle(Status::AlreadyApplied, None),
            Ok(action) => entry.act = Some(flow.act(action)),
            Err(why) => entry.settle(Status::Refused, Some(&why)),
        }
        self.acts.push(entry);
    }

    /// Previews each act. This changes nothing.
    ///
    /// # Errors
    /// Unreachable when the service does not answer. An act that it refuses is no error.
    pub(super) async fn preview(&mut self, broker: &Broker, declarations: &Declarations) -> anyhow::Result<()> {
        let personal_fields = &declarations.personal_fields;
        let kinds = declarations.kinds();
        let outlooks = Outlooks::new(&kinds);
        let contract = self.contract.as_ref();
        let mut progress = Progress::new("previewing", self.acts.len() as u64);
        for (entries, done) in self.acts.chunks_mut(APPLIES_AT_ONCE).zip((0..).step_by(APPLIES_AT_ONCE)) {
            progress.at(done);
            let previews = entries.iter_mut().map(|entry| preview(broker, entry, contract, &outlooks, personal_fields));
            try_join_all(previews).await?;
        }
        self.acts.sort_by_key(|entry| entry.outcome);
        Ok(())
    }

    /// The number of acts that the service would apply.
    pub(super) fn pending(&self) -> u64 {
        self.acts.iter().filter(|entry| entry.outcome == Status::WouldApply).count() as u64
    }

    /// The subject of the confirmation prompt.
    pub(super) fn question(&self) -> String {
        match self.pending() {
            1 => self.purpose.clone(),
            count => format!("{} {count} times", self.purpose),
        }
    }

    /// Applies the previewed acts. It sends no more once the service has stopped answering.
    pub(super) async fn apply(&mut self, broker: &Broker, who: &str, because: &str) {
        let mut progress = Progress::new("applying", self.pending());
        for (entries, done) in self.acts.chunks_mut(APPLIES_AT_ONCE).zip((0..).step_by(APPLIES_AT_ONCE)) {
            progress.at(done);
            join_all(entries.iter_mut().map(|entry| apply(broker, entry, who, because))).await;
            if entries.iter().any(|entry| entry.outcome == Status::Unknown) {
                break;
            }
        }
        for entry in self.acts.iter_mut().filter(|entry| entry.outcome == Status::WouldApply) {
            entry.settle(Status::NotSent, None);
        }
        self.acts.sort_by_key(|entry| entry.outcome);
    }

    /// The command's result.
    ///
    /// # Errors
    /// Unreachable when it is not known of every act whether it is applied.
    pub(super) fn outcome(&self) -> anyhow::Result<Outcome> {
        if let Some(entry) = self.acts.iter().find(|entry| entry.outcome == Status::Unknown) {
            return Err(Failure::unreachable(format!(
                "{} did not answer: repeat the command with --operation-id {}, which applies no act twice",
                entry.service, self.operation_id
            )));
        }
        let is_refused = self.acts.iter().any(|entry| entry.outcome == Status::Refused);
        Ok(Outcome::from_answer(!self.acts.is_empty() && !is_refused))
    }
}

async fn preview(
    broker: &Broker,
    entry: &mut Entry,
    contract: Option<&Validator>,
    outlooks: &Outlooks<'_>,
    personal_fields: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let Some(act) = &entry.act else { return Ok(()) };
    let refusal = match ask_for::<Preview>(broker, &entry.service, Extension::ActPreview.name(), &json!(act)).await {
        Ok(preview) => {
            let ask = |service, request| holdups(broker, service, request);
            let outlook = outlooks.of(&act.action, &preview, &entry.earlier, ask).await;
            entry.previewed(&preview, outlook, personal_fields);
            contract.and_then(|contract| violation(contract, &preview))
        }
        Err(RequestError::Api { code: 400..500, description }) => Some(description),
        Err(error) => return Err(unanswered(&entry.service, error)),
    };
    if let Some(why) = refusal {
        entry.settle(Status::Refused, Some(&why));
    }
    Ok(())
}

async fn holdups(broker: &Broker, service: String, request: HoldupsRequest) -> Option<Holdups> {
    let request = json!(request);
    let reply = ask_for(broker, &service, Endpoint::Explain.name(), &request);
    tokio::time::timeout(patience::limit(Outlooks::TIMEOUT), reply).await.ok()?.ok()
}

fn violation(contract: &Validator, preview: &Preview) -> Option<String> {
    let body: Value = serde_json::from_str(&preview.events.last()?.body).ok()?;
    let error = contract.validate(&body).err()?;
    Some(format!("its contract refuses data{}: {error}", error.instance_path().to_string().replace('/', ".")))
}

async fn apply(broker: &Broker, entry: &mut Entry, who: &str, because: &str) {
    let Some(act) = entry.act.take() else { return };
    let request = json!(ApplyRequest { act_id: entry.act_id, who: who.to_owned(), because: because.to_owned(), act });
    let send = || ask_for::<Applied>(broker, &entry.service, Extension::ActApply.name(), &request);
    let mut reply = send().await;
    // The act's id makes a second request safe, and another replica may take it.
    if matches!(reply, Err(RequestError::NoAnswer { .. } | RequestError::Api { code: 500.., .. })) {
        reply = send().await;
    }
    match reply {
        Ok(applied) => entry.applied(applied),
        Err(RequestError::Api { code: 400..500, description }) => entry.settle(Status::Refused, Some(&description)),
        Err(error @ RequestError::Refused(_)) => entry.settle(Status::Refused, Some(&error.to_string())),
        Err(error) => entry.settle(Status::Unknown, Some(&error.to_string())),
    }
}

/// The error of a request that has changed nothing.
fn unanswered(service: &str, error: RequestError) -> anyhow::Error {
    match error {
        RequestError::NobodyListens(_) => Failure::unreachable(format!(
            "nothing was done: {service} is down, or runs a release without operators' acts; start or upgrade it"
        )),
        RequestError::Api { code: 500.., .. } => {
            Failure::unreachable(format!("nothing was done: {service} cannot answer now: {error}"))
        }
        error => error.during(format!("nothing was done: cannot ask {service}")),
    }
}

impl fmt::Display for Batch {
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
