//! Runs the experiments. Only the services that have a dump take part, and the events of the others come from the file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use anyhow::Context;
use capture::protocol::{Reply, Request};
use capture::{Difference, Flow, Header, Options, Replayed, RunError, Sandbox, Services, StoredEvent};
use cli_base::output::Live;

use super::Incident;
use super::pool::{Choice, Pool};
use super::store::Store;
use crate::servers::Servers;
use crate::start;
use crate::stepped::SteppedMesh;
use crate::writes::{self, Recorders, Written};

pub(super) struct Bench<'a> {
    mesh: Rewindable,
    recorders: Recorders,
    header: &'a Header,
    options: &'a Options,
    restarts: bool,
    experiments: usize,
    status: Live,
}

/// A mesh whose events bypass the stream.
struct Rewindable {
    stores: BTreeMap<String, Store>,
    mesh: SteppedMesh,
    services: Services,
    injected: Vec<StoredEvent>,
    /// The number of events in this experiment.
    collected: u64,
}

/// Flows that have the chosen rows in their state.
pub(super) struct Stored {
    pub(super) flows: Vec<Flow>,
    /// As in [`Needs`](super::Needs).
    pub(super) rows: BTreeSet<String>,
    /// As in [`Standalone`](super::Standalone).
    pub(super) counts: BTreeMap<String, usize>,
}

/// The first way in which a run differs from what its flow expects.
pub(super) fn first_difference(
    flow: &Flow,
    header: &Header,
    (replayed, written): (&Replayed, &Written),
    services: &Services,
) -> Option<Difference> {
    let expected = flow.writes();
    let in_rows = written.iter().filter_map(|(service, writes)| {
        Some(writes::differences([flow, &replayed.flow], service, expected.get(service)?, writes))
    });
    capture::compare(flow, Some(header), replayed, services).into_iter().chain(in_rows.flatten()).next()
}

/// Begins the name of each needed row of a table.
pub(super) fn name_of(service: &str, pool: &Pool) -> String {
    format!("{service}/{}", pool.table.name)
}

impl<'a> Bench<'a> {
    /// Starts a mesh, and sets the rows of the `used` tables of each service aside.
    pub(super) async fn open(
        servers: &mut Servers,
        used: &BTreeMap<String, BTreeSet<String>>,
        incident: &Incident<'a>,
    ) -> anyhow::Result<Self> {
        let mut status = Live::default();
        status.show(format_args!("tables that the flows use: {}", used.values().flatten().count()));
        let mesh = servers.open().await?;
        let mut stores = BTreeMap::new();
        let mut services = Services::new();
        for (service, tables) in used {
            let description = mesh.services().get(service).cloned().flatten();
            let description =
                description.with_context(|| format!("{service} has neither the runtime nor a sidecar"))?;
            let url = servers.superuser_url(service).context("it has no database")?;
            stores.insert(service.clone(), Store::open(&url, tables).await?);
            services.insert(service.clone(), Some(description));
        }
        Ok(Self {
            recorders: Recorders::start(servers, &services).await?,
            mesh: Rewindable { stores, mesh, services, injected: Vec::new(), collected: 0 },
            header: incident.header,
            options: incident.options,
            restarts: false,
            experiments: 0,
            status,
        })
    }

    pub(super) fn restart_for_each_experiment(&mut self) {
        self.restarts = true;
    }

    pub(super) fn show(&mut self, what: impl Display) {
        let how = if self.restarts { ", now each with a restart" } else { "" };
        self.status.show(format_args!("{what}; experiments: {}{how}", self.experiments));
    }

    pub(super) fn stores(&mut self) -> &mut BTreeMap<String, Store> {
        &mut self.mesh.stores
    }

    /// The pools of all services, always in the same order.
    pub(super) fn pools(&mut self) -> Vec<&mut Pool> {
        self.mesh.stores.values_mut().flat_map(|store| &mut store.pools).collect()
    }

    /// Whether the flows give their expected results on the chosen rows, and on those in their states.
    pub(super) async fn gives_the_result(&mut self, flows: &[Flow]) -> anyhow::Result<bool> {
        self.experiments += 1;
        self.mesh.injected.clear();
        self.mesh.collected = 0;
        for (service, store) in &mut self.mesh.stores {
            store.rewind().await.with_context(|| format!("cannot rewind the database of {service}"))?;
            if self.restarts {
                self.mesh.mesh.restart(service).await?;
            }
        }
        for flow in flows {
            let (replayed, written) = match self.recorders.run(&mut self.mesh, flow, self.options).await {
                Ok(ran) => ran,
                Err(RunError::Sandbox(error)) => return Err(error),
                // A stand-in breaks a constraint, or the flow no longer ends.
                Err(_) => return Ok(false),
            };
            if first_difference(flow, self.header, (&replayed, &written), &self.mesh.services).is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves the chosen rows into the state of the first flow. It has to follow an experiment that has passed.
    pub(super) async fn store_rows(&mut self, flows: &[Flow]) -> anyhow::Result<Stored> {
        let mut stored = Stored { flows: flows.to_vec(), rows: BTreeSet::new(), counts: BTreeMap::new() };
        for (service, store) in &mut self.mesh.stores {
            let mut entries = store.sequence_entries().await?;
            for pool in &mut store.pools {
                let name = name_of(service, pool);
                let (digests, rows): (Vec<_>, Vec<_>) = pool.chosen_rows(&mut store.db).await?.into_iter().unzip();
                stored.rows.extend(digests.iter().map(|digest| format!("{name} {digest}")));
                stored.counts.insert(name, rows.len());
                entries.push(start::typed_table(&pool.table, &rows)?);
                pool.chosen = Choice::default();
            }
            for flow in &mut stored.flows {
                let mut sections = flow.sections(service);
                if self.mesh.mesh.restored.contains(service) {
                    sections.drop_later_rows();
                }
                sections.start.splice(..0, std::mem::take(&mut entries));
                flow.states.remove(service);
                flow.states.extend(sections.into_state().map(|state| (service.clone(), state)));
            }
        }
        stored.counts.retain(|_, count| *count > 0);
        Ok(stored)
    }
}

impl Sandbox for Rewindable {
    type Error = anyhow::Error;

    fn services(&self) -> &Services {
        &self.services
    }

    async fn ask(&mut self, service: &str, request: Request) -> anyhow::Result<Reply> {
        self.mesh.ask(service, request).await
    }

    async fn ask_and_kill(&mut self, service: &str, request: Request, after: Duration) -> anyhow::Result<()> {
        self.mesh.ask_and_kill(service, request, after).await
    }

    async fn inject(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        self.collected += 1;
        self.injected.push(StoredEvent::new(event.raw().clone(), self.collected, cli_base::clock::now())?);
        Ok(())
    }

    async fn collect(&mut self, _: bool) -> anyhow::Result<Vec<StoredEvent>> {
        let mut events = std::mem::take(&mut self.injected);
        for store in self.stores.values_mut() {
            let published = store.take_events(self.collected).await?;
            self.collected += published.len() as u64;
            events.extend(published);
        }
        Ok(events)
    }
}
