//! `observer`: runs the observer's web server, reusing the NATS connection and the code of the other commands.

mod schemas;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream;
use async_trait::async_trait;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::broker::{Broker, RequestError};
use client::control;
use client::declarations::{self, Declarations};
use client::selection::Selection;
use client::target::Target;
use flows::Survey;
use observer::{Access, Config, ControlError, MeshClient, Schemas, Server};
use project::Project;
use project::permissions::OBSERVER;
use protocol::endpoint::Endpoint;
use sagamesh_contracts::Roles;
use scaffold::graph::check;
use serde_json::Value;
use tracing_subscriber::EnvFilter;

use super::capture::{self, Wanted};
use super::flows::evidence;
use super::flows::presence::{self, Presence};

/// The observer's log filter.
pub(crate) const LOG_FILTER: &str = "warn,observer=info";

#[derive(Debug)]
struct Client {
    broker: Broker,
    /// The fallback when the mesh has no declarations installed, as in `flows`.
    project: Option<Project>,
}

/// Serves until a termination signal arrives.
pub(crate) async fn run(config: &Config, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
    // Validate the access settings before connecting or binding a port.
    let access = access(config)?;
    let mut signals = Signals::new()?;
    let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(LOG_FILTER)).with_ansi(false);
    let log = log.with_writer(std::io::stderr);
    // A program that embeds this command may already have installed a tracing subscriber.
    let _ = if format == Format::Json { log.json().try_init() } else { log.try_init() };
    let mut server = start(config, access, &selection.resolve()?, selection.project()?).await?;
    say(format_args!("the observer is at http://{}", server.address()));
    let ended = tokio::select! {
        () = signals.end() => Ok(Outcome::Yes),
        error = server.failed() => Err(error),
    };
    server.stop().await;
    ended
}

pub(crate) fn access(config: &Config) -> anyhow::Result<Access> {
    Access::new(config).map_err(|why| Failure::usage(format!("the observer does not start: {why}")))
}

pub(crate) async fn start(
    config: &Config,
    access: Access,
    target: &Target,
    project: Option<Project>,
) -> anyhow::Result<Server> {
    // The observer logs a lost connection itself.
    let broker = Broker::connect_with(target, OBSERVER, || ()).await?;
    Server::start(config, access, Arc::new(Client { broker, project })).await
}

#[async_trait]
impl MeshClient for Client {
    fn nats(&self) -> &async_nats::Client {
        &self.broker.client
    }

    fn jetstream(&self) -> &jetstream::Context {
        &self.broker.jetstream
    }

    async fn declarations(&self) -> anyhow::Result<observer::Declarations> {
        Ok(self.declarations_and_roles().await?.0)
    }

    async fn declarations_and_roles(&self) -> anyhow::Result<(observer::Declarations, Roles)> {
        let Declarations { catalogue, personal_fields, roles, .. } =
            declarations::of_mesh(&self.broker, self.project.as_ref()).await?;
        let finding = |finding: check::Finding| observer::view::Finding {
            rule: finding.rule.to_owned(),
            severity: if finding.is_error() { "error" } else { "warning" }.to_owned(),
            subject: finding.subject,
            detail: finding.detail,
        };
        let findings = check::with_roles(&catalogue, &roles).into_iter().map(finding).collect();
        let declarations =
            observer::Declarations { services: catalogue.services, flows: catalogue.flows, personal_fields, findings };
        Ok((declarations, roles))
    }

    async fn schemas(&self) -> anyhow::Result<Schemas> {
        schemas::describe(&declarations::contracts_of_mesh(&self.broker, self.project.as_ref()).await?)
    }

    async fn survey(&self, survey: &mut Survey<'_>, timeout: Duration) {
        evidence::ask_all(&self.broker, survey, timeout).await;
    }

    async fn is_down(&self, service: &str) -> bool {
        presence::of(&self.broker, service).await != Presence::Running
    }

    async fn control(&self, service: &str, endpoint: Endpoint, request: &Value) -> Result<Value, ControlError> {
        control::ask_at(&self.broker, &endpoint.subject(service), request).await.map_err(|error| match error {
            RequestError::Api { code, description } => ControlError::Refused { code, description },
            other => ControlError::NoAnswer(other.to_string()),
        })
    }

    async fn capture(&self, flow: &str, personal_fields: &BTreeSet<String>) -> anyhow::Result<Vec<u8>> {
        let broker = self.broker.clone();
        let personal = Some(personal_fields.iter().cloned().collect());
        let wanted = Wanted::Named { flows: vec![flow.to_owned()], dead: Vec::new(), all: false };
        // A capture writes and syncs files, which would block a thread that serves requests.
        let work = tokio::task::spawn_blocking(move || {
            let folder = tempfile::tempdir()?;
            let file = folder.path().join("capture.jsonl");
            tokio::runtime::Handle::current().block_on(capture::capture(&broker, &wanted, personal, &file))?;
            Ok(std::fs::read(file)?)
        });
        work.await?
    }
}
