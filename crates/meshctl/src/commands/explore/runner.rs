//! Runs one step on a real service, from any snapshot of its database.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use flows::display_name;
use replay::protocol::{NO_CALL_RESULT, REFUSED, Reply, Request};
use replay::state::Sections;
use replay::{Delivery, Flow, Sandbox, Services, StoredEvent};
use serde_json::{Value, json};

use super::database::{Database, Events, Snapshot};
use crate::commands::replay::sandbox::Servers;
use crate::commands::replay::stepped::SteppedMesh;

/// A sandbox whose services can be rewound.
pub(super) struct Runner {
    pub(super) mesh: SteppedMesh,
    /// The services that take steps and have a database. No other can be rewound.
    pub(super) services: Services,
    pub(super) databases: BTreeMap<String, Database>,
    /// The number of steps that were run for the current flow.
    pub(super) steps_run: u64,
    /// The publishers of the current flow whose events were taken from the capture, as `<service>/<name>`.
    pub(super) not_redone: BTreeSet<String>,
}

/// The effects of a step.
#[derive(Default)]
pub(super) struct Ran {
    pub(super) snapshot: Snapshot,
    pub(super) events: Events,
    pub(super) delivery: Option<Delivery>,
    /// Why the step failed.
    pub(super) error: Option<String>,
}

/// Why a step does not happen in some state.
#[derive(Debug, Clone)]
pub(super) enum Refusal {
    /// A request was turned down, or a request or a timer published nothing.
    Declined(String),
    /// The subscriber calls another system, and the capture has no result of it.
    NoCallResult,
}

impl Runner {
    pub(super) async fn open(servers: &mut Servers) -> anyhow::Result<Self> {
        let mesh = servers.open().await?;
        let (mut services, mut databases) = (Services::new(), BTreeMap::new());
        for (name, description) in mesh.services() {
            if let Some(url) = servers.superuser_url(name).filter(|_| description.is_some()) {
                databases.insert(
                    name.clone(),
                    Database::open(&url).await.with_context(|| format!("the database of {name}"))?,
                );
                services.insert(name.clone(), description.clone());
            }
        }
        Ok(Self { mesh, services, databases, steps_run: 0, not_redone: BTreeSet::new() })
    }

    /// Imports a flow's state into fresh databases, and returns their snapshots by service.
    pub(super) async fn begin(&mut self, flow: &Flow) -> anyhow::Result<BTreeMap<String, Snapshot>> {
        self.steps_run = 0;
        self.not_redone.clear();
        for database in self.databases.values_mut() {
            database.reset().await?;
        }
        replay::import(&mut self.mesh, flow).await?;
        let mut snapshots = BTreeMap::new();
        for (name, database) in &mut self.databases {
            snapshots.insert(name.clone(), database.save_start().await?);
        }
        Ok(snapshots)
    }

    /// Redoes the request, timer tick or scheduled publication of `events`. If nothing can redo it, they are published as they are.
    pub(super) async fn redo(
        &mut self,
        from: &Snapshot,
        events: &[StoredEvent],
    ) -> anyhow::Result<Result<Ran, Refusal>> {
        let first = &events[0];
        let (reply, mut ran) = match self.services.contains_key(first.service()) {
            true => self.run(first.service(), from, [Request::Redo(Box::new(first.clone()))]).await?,
            false => (Reply::Unknown, Ran::default()),
        };
        match reply {
            Reply::Failed(why) if why.starts_with(REFUSED) => return Ok(Err(Refusal::Declined(why))),
            // A scheduled event whose cause has left the stream waits in no table.
            Reply::Failed(why) if !first.is_scheduled() => ran.error = Some(why),
            Reply::Failed(_) | Reply::Unknown => {
                self.not_redone.insert(format!("{}/{}", first.service(), first.emitter()));
                ran.events.published = events.to_vec();
            }
            _ if ran.events.published.is_empty() => {
                return Ok(Err(Refusal::Declined("it published nothing".to_owned())));
            }
            _ => {}
        }
        Ok(Ok(ran))
    }

    /// Makes one attempt of a delivery. `call` is the result that its outside call gets.
    pub(super) async fn deliver(
        &mut self,
        from: &Snapshot,
        (service, subscriber): (&str, &str),
        event: &StoredEvent,
        call: Option<Value>,
    ) -> anyhow::Result<Result<Ran, Refusal>> {
        let mut state = Sections::default();
        state.calls.extend(call);
        let requests = state.into_state().map(Request::Import).into_iter().chain([delivery(subscriber, event, false)]);
        let (reply, ran) = self.run(service, from, requests).await?;
        let Reply::Delivered(delivery) = reply else { anyhow::bail!("{service} cannot be stepped: {reply:?}") };
        if delivery.error.as_ref().is_some_and(|error| error.contains(NO_CALL_RESULT)) {
            return Ok(Err(Refusal::NoCallResult));
        }
        let error =
            delivery.ending.is_failure().then(|| delivery.error.clone().unwrap_or_else(|| delivery.to_string()));
        Ok(Ok(Ran { delivery: Some(delivery), error, ..ran }))
    }

    /// Delivers an event a second time. Returns the effect of that, which should be none.
    pub(super) async fn duplicate(
        &mut self,
        from: &Snapshot,
        (service, subscriber): (&str, &str),
        event: &StoredEvent,
    ) -> anyhow::Result<Option<String>> {
        let (_, ran) = self.run(service, from, [delivery(subscriber, event, true)]).await?;
        let published = ran.events.published.first().map(|event| format!("a duplicate publishes {}", name_of(event)));
        let changed = self.databases[service].changed_since(from);
        Ok(published.or(changed.map(|table| format!("a duplicate changes the table {table}"))))
    }

    /// Sends requests to a service that is rewound to `from`. Returns the last reply.
    async fn run(
        &mut self,
        service: &str,
        from: &Snapshot,
        requests: impl IntoIterator<Item = Request>,
    ) -> anyhow::Result<(Reply, Ran)> {
        self.steps_run += 1;
        let database = self.databases.get_mut(service).context("the service has no database")?;
        database.restore(from).await?;
        let mut reply = Reply::Done;
        for request in requests {
            reply = self.mesh.ask(service, request).await?;
        }
        Ok((reply, Ran { events: database.take_events().await?, snapshot: database.save().await?, ..Ran::default() }))
    }
}

fn delivery(subscriber: &str, event: &StoredEvent, again: bool) -> Request {
    Request::Deliver { event: Box::new(event.clone()), subscriber: subscriber.to_owned(), again, once: true }
}

/// The result for an outside call that the captured interleaving did not make: the subscriber's first captured one.
pub(super) fn substitute_call(flow: &Flow, (service, subscriber): (&str, &str), event: &StoredEvent) -> Option<Value> {
    let calls = flow.sections(service).calls;
    let call_for = |event: &StoredEvent| {
        calls
            .iter()
            .find(|call| call["mesh.subscriber"] == subscriber && call["mesh.event"] == json!(event.occurrence()))
    };
    let mut call = flow.events.iter().find_map(call_for).filter(|_| call_for(event).is_none())?.clone();
    call["mesh.event"] = json!(event.occurrence());
    Some(call)
}

/// An event's name for people, such as `OrderCreated`.
pub(super) fn name_of(event: &StoredEvent) -> String {
    display_name(&event.metadata().event_type.qualified_name())
}
