//! `dev publish`: publishes another team's event in a `dev` run.
//!
//! It takes the server's address only from the run's record, and connects as a user that only such a run has. So it cannot
//! reach a real mesh, whatever the environment names.

use std::fmt;

use anyhow::Context;
use clap::Args;
use cli_base::clock;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::broker::Broker;
use client::declarations::Declarations;
use client::state_dir::StateDir;
use client::target::{DevRecord, Target};
use envelope::json::Json;
use envelope::{Metadata, Subject};
use project::Project;
use project::nats::{Permissions, Rule, User};
use project::permissions::{OPERATOR, inbox_prefix};
use protocol::act::Edit;
use sagamesh_contracts::Roles;
use sandbox::teams::SAMPLE_SOURCE;
use serde::Serialize;
use uuid::Uuid;

use super::sample::Sample;
use crate::commands::flows::act::correct::assignment;
use crate::commands::flows::exact_timeline;
use crate::commands::flows::name::FlowName;

/// The NATS user, and the emitter of the events. No service can have this name.
const PUBLISHER: &str = "dev-publish";

/// The arguments of `dev publish`.
#[derive(Debug, Clone, Args)]
pub(super) struct Publish {
    /// The event, such as shop.placed or shop.placed.v2 [default version: the newest that this project reads]
    event: String,
    /// Override a field of the sample, such as euros=5 or lines.0.sku=tea. The value is JSON, or else a string; may be
    /// repeated
    ///
    /// Unless you set the key's field, it gets a new UUID, if the contract allows one.
    #[arg(long, value_name = "FIELD=VALUE", value_parser = assignment)]
    set: Vec<Edit>,
    /// The flow that the event continues, by its id or by the key that started it [default: the event's key]
    #[arg(long, value_name = "FLOW")]
    flow: Option<String>,
}

/// An event that the stream has stored.
#[derive(Debug, Serialize)]
pub(crate) struct Published {
    #[serde(rename = "type")]
    event_type: String,
    key: String,
    pub(crate) flow_id: Uuid,
    event_id: Uuid,
    data: Json,
}

impl Publish {
    pub(super) async fn run(&self, project: &Project, state: &StateDir, format: Format) -> anyhow::Result<Outcome> {
        let no_run = || Failure::usage("`dev publish` works only in a dev run: start one with `meshctl dev`");
        let run = state.running()?.ok_or_else(no_run)?;
        let publisher = Roles::owner(&self.event);
        if run.services.contains_key(publisher) {
            return Err(Failure::usage(format!(
                "{publisher} runs here, and publishes its own events: send it a request"
            )));
        }
        let mut sample = Sample::find(project, &self.event)?;
        for Edit { path, value } in &self.set {
            sample.set(path, &Json::parse(value.as_deref().unwrap_or("null").as_bytes())?)?;
        }
        format.print(&publish(run, sample, self.flow.as_deref().map(str::parse).transpose()?).await?)?;
        Ok(Outcome::Yes)
    }
}

/// The user that may publish any service's events.
pub(super) fn user() -> User {
    let inbox_prefix = inbox_prefix(PUBLISHER);
    let permissions = Permissions {
        publish: Rule { allow: vec!["evt.>".to_owned()] },
        subscribe: Rule { allow: vec![format!("{inbox_prefix}.>")] },
        allow_responses: false,
    };
    User { name: PUBLISHER.to_owned(), inbox_prefix, permissions }
}

/// Checks the event and publishes it, by default in the flow of its key.
pub(crate) async fn publish(run: DevRecord, sample: Sample, flow: Option<FlowName>) -> anyhow::Result<Published> {
    let key = sample.checked_key()?;
    let body = sample.body.to_string();
    envelope::profile::check(body.as_bytes()).map_err(|error| sample.refusal(&error.to_string()))?;
    let subject = Subject::new(&sample.event_type, &key).map_err(|error| sample.refusal(&error.to_string()))?;
    let credentials = run.nats.operator_creds.with_file_name(format!("{PUBLISHER}.creds"));
    if !credentials.is_file() {
        return Err(Failure::usage("this run has no key for `dev publish`: start it again with `meshctl dev`"));
    }

    let mut target = Target::of_run(run, "the dev run");
    let operator = Broker::connect_with(&target, OPERATOR, || ()).await?;
    let flow_id = flow.unwrap_or(key.parse()?).look_up(&operator).await?.id();
    let metadata = metadata(&sample, &key, flow_id, cause(&operator, &sample, flow_id).await?);
    let mut headers = async_nats::HeaderMap::new();
    for (name, value) in metadata.to_headers().map_err(|error| sample.refusal(&error.to_string()))? {
        headers.append(name.as_str(), value.as_str());
    }
    target.credentials = Some(credentials);
    let broker = Broker::connect_with(&target, PUBLISHER, || ()).await?;
    let stored = broker.jetstream.publish_with_headers(subject.to_string(), headers, body.into()).await?;
    stored.await.with_context(|| format!("the stream has not stored {}", sample.event_type))?;
    Ok(Published { event_type: sample.event_type.to_string(), key, flow_id, event_id: metadata.id, data: sample.body })
}

/// The flow's last event that the publisher would answer with this one. `explore` never puts an answer before its cause.
async fn cause(operator: &Broker, sample: &Sample, flow_id: Uuid) -> anyhow::Result<Option<Uuid>> {
    let Some(timeline) = exact_timeline(operator, flow_id, &Declarations::default()).await? else { return Ok(None) };
    Ok(timeline.events.iter().rfind(|event| sample.causes.contains(event.qualified_name())).map(|event| event.id))
}

fn metadata(sample: &Sample, key: &str, flow_id: Uuid, cause: Option<Uuid>) -> Metadata {
    let event_type = &sample.event_type;
    Metadata {
        id: clock::draw_id(),
        source: SAMPLE_SOURCE.to_owned(),
        event_type: event_type.clone(),
        time: clock::now(),
        key: key.to_owned(),
        revision: sample.revision,
        correlation_id: flow_id,
        causation_id: cause,
        sequence: 0,
        emitter: format!("{}/{PUBLISHER}@sample", event_type.domain),
        hops: u16::from(cause.is_some()),
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    }
}

impl fmt::Display for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event_type, key, flow_id, data, .. } = self;
        write!(f, "published {event_type} with the key {key} in flow {flow_id}\n{data}")
    }
}
