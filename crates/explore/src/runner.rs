//! Runs one step on a real service, from any snapshot of its database.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use capture::protocol::{NO_CALL_RESULT, REFUSED, Reply, Request};
use capture::state::Sections;
use capture::{Delivery, Flow, Sandbox, Services, StoredEvent};
use protocol::nats::KeyOrder;
use sandbox::servers::Servers;
use sandbox::stepped::SteppedMesh;
use serde_json::{Value, json};

use crate::database::{Database, Outbox, Refused, Snapshot};
use crate::events::name_of;
use crate::progress::Status;

/// How the effect of a second delivery is introduced.
pub(crate) const DUPLICATE: &str = "a duplicate";

/// A snapshot of each service's database.
pub(crate) type Snapshots = BTreeMap<String, Snapshot>;

/// A sandbox whose services can be rewound.
pub(crate) struct Runner {
    pub(crate) mesh: SteppedMesh,
    /// The services that take steps and have a database. No other can be rewound.
    pub(crate) services: Services,
    pub(crate) databases: BTreeMap<String, Database>,
    /// The setting of each service that has a consumer.
    pub(crate) key_orders: BTreeMap<String, KeyOrder>,
    /// The number of steps that were run for the current flow.
    pub(crate) steps_run: u64,
    /// The publishers of the current flow whose events were taken from the capture, as `<service>/<name>`.
    pub(crate) not_redone: BTreeSet<String>,
    pub(crate) status: Status,
}

/// All that a service needs to take a step.
#[derive(Debug, Clone)]
pub(crate) struct Task {
    pub(crate) service: String,
    /// The subscriber, operation or timer.
    pub(crate) name: String,
    pub(crate) is_delivery: bool,
    /// The event to deliver, or those to publish again. Never empty.
    pub(crate) events: Vec<StoredEvent>,
    /// The result that its outside call gets.
    pub(crate) call: Option<Value>,
    /// The record of its request, unless the service has that already.
    pub(crate) record: Option<Value>,
}

/// The effects of a step.
#[derive(Default)]
pub(crate) struct Ran {
    pub(crate) snapshot: Snapshot,
    pub(crate) events: Outbox,
    /// The tables that it changed.
    pub(crate) changed: Vec<String>,
    pub(crate) delivery: Option<Delivery>,
    /// Why the step failed.
    pub(crate) error: Option<String>,
}

/// Why a step does not happen in some state.
pub(crate) enum Refusal {
    /// A request was turned down.
    Declined(String),
    /// A request or a timer succeeded, and published nothing.
    Silent(Box<Ran>),
    /// The subscriber calls another system, and was given no result.
    NoCallResult { can_give_up: bool },
}

impl Task {
    /// The result of its call, as a capture holds it.
    pub(crate) fn captured_call(&self) -> Option<Value> {
        let event = self.events[0].occurrence();
        let result = self.call.as_ref()?;
        Some(json!({ "mesh.event": event, "mesh.subscriber": self.name, "mesh.result": result }))
    }

    /// Equal for steps that take the same way through the same code, as far as their events and their `changed` tables show.
    pub(crate) fn behaviour(&self, published: &[StoredEvent], changed: &[String]) -> String {
        let types = BTreeSet::from_iter(published.iter().map(|event| event.metadata().event_type.to_string()));
        format!("{}/{} {types:?} {changed:?}", self.service, self.name)
    }

    /// The request that has to precede [`Task::request`].
    pub(crate) fn import(&self) -> Option<Request> {
        let mut state = Sections::default();
        state.calls.extend(self.captured_call());
        state.requests.extend(self.record.clone());
        state.into_state().map(Request::Import)
    }

    /// The request for one attempt.
    pub(crate) fn request(&self, again: bool) -> Request {
        let event = Box::new(self.events[0].clone());
        match self.is_delivery {
            true => Request::Deliver { event, subscriber: self.name.clone(), again, once: true },
            false => Request::Redo(event),
        }
    }
}

impl Runner {
    pub(crate) async fn open(servers: &mut Servers, status: Status) -> anyhow::Result<Self> {
        let mesh = servers.open().await?;
        let mut services = Services::new();
        let mut databases = BTreeMap::new();
        for (name, description) in mesh.services() {
            if let Some(url) = servers.superuser_url(name).filter(|_| description.is_some()) {
                databases.insert(
                    name.clone(),
                    Database::open(&url).await.with_context(|| format!("the database of {name}"))?,
                );
                services.insert(name.clone(), description.clone());
            }
        }
        let consumers = servers.declaration().consumers.iter();
        let key_orders = consumers.map(|(name, config)| (name.clone(), KeyOrder::of(config))).collect();
        Ok(Self { mesh, services, databases, key_orders, steps_run: 0, not_redone: BTreeSet::new(), status })
    }

    pub(crate) fn database(&mut self, service: &str) -> anyhow::Result<&mut Database> {
        self.databases.get_mut(service).context("the service has no database")
    }

    /// Imports a flow's state into the databases as `base` has them, or else into fresh ones.
    pub(crate) async fn begin(&mut self, flow: &Flow, base: &Snapshots) -> anyhow::Result<Snapshots> {
        for (name, database) in &mut self.databases {
            match base.get(name) {
                Some(snapshot) => database.restore(snapshot).await?,
                None => database.reset().await?,
            }
        }
        let undisturbed = |service: &String| {
            let mut sections = flow.sections(service);
            sections.leave_undisturbed();
            Some((service.clone(), sections.into_state()?))
        };
        let states = flow.states.keys().filter_map(undisturbed).collect();
        capture::import(&mut self.mesh, &Flow { states, ..flow.clone() }).await?;
        let mut snapshots = Snapshots::new();
        for (name, database) in &mut self.databases {
            snapshots.insert(name.clone(), database.save_start().await?);
        }
        Ok(snapshots)
    }

    /// Makes one attempt of a step.
    pub(crate) async fn run(&mut self, from: &Snapshot, task: &Task) -> anyhow::Result<Result<Ran, Refusal>> {
        if !task.is_delivery {
            return self.redo(from, task).await;
        }
        let (reply, ran) = self.send(from, task, false).await?;
        let Reply::Delivered(delivery) = reply else { anyhow::bail!("{} cannot be stepped: {reply:?}", task.service) };
        if let Some(error) = delivery.error.as_ref().filter(|error| error.contains(NO_CALL_RESULT)) {
            return Ok(Err(Refusal::NoCallResult { can_give_up: error.contains(capture::give_up::POSSIBLE) }));
        }
        let error =
            delivery.ending.is_failure().then(|| delivery.error.clone().unwrap_or_else(|| delivery.to_string()));
        Ok(Ok(Ran { delivery: Some(delivery), error, ..ran }))
    }

    /// Redoes a request, a timer tick or a scheduled publication. If nothing can redo it, its events are published as they are.
    async fn redo(&mut self, from: &Snapshot, task: &Task) -> anyhow::Result<Result<Ran, Refusal>> {
        let (reply, mut ran) = match self.services.contains_key(&task.service) {
            true => self.send(from, task, false).await?,
            false => (Reply::Unknown, Ran::default()),
        };
        match reply {
            Reply::Failed(why) if why.starts_with(REFUSED) => return Ok(Err(Refusal::Declined(why))),
            // A scheduled event whose cause has left the stream waits in no table.
            Reply::Failed(why) if !task.events[0].is_scheduled() => ran.error = Some(why),
            Reply::Failed(_) | Reply::Unknown => {
                // An operator's event has no handler that could run again.
                if !task.events[0].is_act_record() {
                    self.not_redone.insert(format!("{}/{}", task.service, task.name));
                }
                ran.events.published.clone_from(&task.events);
            }
            _ if ran.events.published.is_empty() => {
                return Ok(Err(Refusal::Silent(Box::new(ran))));
            }
            _ => {}
        }
        Ok(Ok(ran))
    }

    /// Delivers an event a second time. Returns the effect of that, which should be none.
    pub(crate) async fn duplicate(&mut self, from: &Snapshot, task: &Task) -> anyhow::Result<Option<String>> {
        let (_, ran) = self.send(from, task, true).await?;
        let published = ran.events.published.first().map(|event| format!("{DUPLICATE} publishes {}", name_of(event)));
        Ok(published.or(ran.changed.first().map(|table| format!("{DUPLICATE} changes the table {table}"))))
    }

    /// Makes an attempt whose commit fails, and returns the database after it. It is no part of the search, so it does not
    /// count against `--budget`.
    pub(crate) async fn roll_back(&mut self, from: &Snapshot, task: &Task) -> anyhow::Result<(Refused, Snapshot)> {
        self.database(&task.service)?.refuse_commits().await?;
        let (_, ran) = self.send_uncounted(from, task, false).await?;
        let refused = self.database(&task.service)?.allow_commits().await?;
        Ok((refused, ran.snapshot))
    }

    async fn send(&mut self, from: &Snapshot, task: &Task, again: bool) -> anyhow::Result<(Reply, Ran)> {
        self.steps_run += 1;
        self.status.count_step();
        self.send_uncounted(from, task, again).await
    }

    /// Sends a task to a service that is rewound to `from`.
    async fn send_uncounted(&mut self, from: &Snapshot, task: &Task, again: bool) -> anyhow::Result<(Reply, Ran)> {
        self.database(&task.service)?.restore(from).await?;
        if let Some(import) = task.import() {
            self.mesh.send(&task.service, import).await?;
        }
        let reply = self.mesh.send(&task.service, task.request(again)).await?;
        let database = self.database(&task.service)?;
        let events = database.take_events().await?;
        let snapshot = database.save().await?;
        Ok((reply, Ran { events, snapshot, changed: database.changed_since(from), ..Ran::default() }))
    }
}
