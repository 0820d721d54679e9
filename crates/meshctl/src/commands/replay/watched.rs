//! A sandbox that notes the tables of each step, and so can say which rows a capture lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use capture::protocol::{Reply, Request};
use capture::{Difference, Flow, Sandbox, Services, StoredEvent};
use project::Service;
use sandbox::servers::Servers;
use sandbox::stepped::SteppedMesh;
use tokio::time::Instant;

use super::advice;
use super::reads::{self, Origin, StepReads};
use super::usage::{Counters, Usage};
use super::verdict::Lacks;

/// An idle session of PostgreSQL reports its counters after ten seconds.
const REPORTED_WITHIN: Duration = Duration::from_secs(11);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct Watched<'a> {
    mesh: &'a mut SteppedMesh,
    /// The superuser's address of each database, also of those that are not watched.
    urls: BTreeMap<String, String>,
    databases: BTreeMap<String, Database>,
}

struct Database {
    service: Service,
    counters: Counters,
    /// The steps of the current flow.
    steps: Vec<StepReads>,
    /// The tables that each operation used when it first failed.
    of_failures: BTreeMap<String, BTreeMap<String, Usage>>,
}

impl<'a> Watched<'a> {
    /// Watches those of `services` that have a database and can be stepped.
    pub(super) async fn new(
        mesh: &'a mut SteppedMesh,
        servers: &Servers,
        services: Vec<Service>,
    ) -> sqlx::Result<Self> {
        let mut databases = BTreeMap::new();
        for service in services {
            let name = service.name.clone();
            if let (Some(Some(_)), Some(url)) = (mesh.services().get(&name), servers.superuser_url(&name)) {
                let counters = Counters::connect(&url).await?;
                databases.insert(name, Database { service, counters, steps: Vec::new(), of_failures: BTreeMap::new() });
            }
        }
        let urls = mesh.services().keys().filter_map(|it| Some((it.clone(), servers.superuser_url(it)?))).collect();
        Ok(Self { mesh, urls, databases })
    }

    pub(super) fn begin_flow(&mut self) {
        self.databases.values_mut().for_each(|database| database.steps.clear());
    }

    /// The rows on which a difference may depend, and which the sandbox lacks.
    pub(super) async fn lacks(&mut self, captured: &Flow, first: &Difference) -> sqlx::Result<Lacks> {
        let Difference { service, subscriber, .. } = first;
        let mut lacks = Lacks::default();
        if let Some(url) = self.urls.get(service) {
            lacks.columns = advice::renamed_columns(url, service, &captured.sections(service).tables).await?;
        }
        // A service that exports its own state knows best what its handlers read.
        let database = self.databases.get_mut(service).filter(|_| captured.sections(service).own.is_none());
        let Some(database) = database else { return Ok(lacks) };
        let origins = database.origins(captured).await?;
        let likely = reads::uncaptured(&database.steps, subscriber, &origins);
        let read = database.steps.iter().flat_map(|step| &step.tables).filter(|(_, it)| it.searches + it.lookups > 0);
        for table in BTreeSet::from_iter(read.map(|(table, _)| table)) {
            let missing = match origins[table] {
                Origin::Captured => continue,
                Origin::Newer => advice::newer_table(&database.service, table),
                Origin::Keyed | Origin::Unknown => advice::absent_table(
                    &database.service,
                    table,
                    &database.counters.primary_key(table).await?,
                    captured,
                ),
            };
            if likely.contains(table.as_str()) {
                lacks.likely.push(missing.clone());
            }
            lacks.possible.push(missing);
        }
        Ok(lacks)
    }
}

impl Database {
    /// The origin of each table that the flow has used.
    async fn origins(&mut self, captured: &Flow) -> sqlx::Result<BTreeMap<String, Origin>> {
        let keys: Vec<&str> = captured.events.iter().map(|event| event.metadata().key.as_str()).collect();
        let mut origins = BTreeMap::from([("mesh.saga_state".to_owned(), Origin::Captured)]);
        let newer = captured.newer_tables(&self.service.name);
        for entry in captured.sections(&self.service.name).tables.iter().filter(|it| it["mesh.incomplete"] != true) {
            let table = entry["mesh.table"].as_str().unwrap_or_default();
            let origin = if newer.iter().any(|it| it == table) { Origin::Newer } else { Origin::Captured };
            origins.extend(self.counters.name_of(table).await?.map(|name| (name, origin)));
        }
        for step in &self.steps {
            for (table, usage) in &step.tables {
                let origin = origins.entry(table.clone()).or_insert(Origin::Unknown);
                if *origin == Origin::Unknown && usage.inserts > 0 && self.counters.is_about(table, &keys).await? {
                    *origin = Origin::Keyed;
                }
            }
        }
        Ok(origins)
    }

    /// The tables of a request that has failed. If it wrote nothing, no trigger has made its session report. So this waits,
    /// though only once for each operation.
    async fn take_late(&mut self, operation: &str) -> sqlx::Result<BTreeMap<String, Usage>> {
        let mut tables = self.counters.take().await?;
        if let Some(known) = self.of_failures.get(operation) {
            return Ok(if tables.is_empty() { known.clone() } else { tables });
        }
        let since = Instant::now();
        while tables.is_empty() && since.elapsed() < REPORTED_WITHIN {
            tokio::time::sleep(POLL).await;
            tables = self.counters.take().await?;
        }
        self.of_failures.insert(operation.to_owned(), tables.clone());
        Ok(tables)
    }
}

impl Sandbox for Watched<'_> {
    type Error = anyhow::Error;

    fn services(&self) -> &Services {
        self.mesh.services()
    }

    async fn ask(&mut self, service: &str, request: Request) -> anyhow::Result<Reply> {
        let (handler, is_request) = match &request {
            Request::Deliver { subscriber, .. } => (Some(subscriber.clone()), false),
            Request::Redo(event) => (Some(event.emitter().to_owned()), !event.is_scheduled() && !event.is_act_record()),
            Request::Describe | Request::Import(_) => (None, false),
        };
        let reply = self.mesh.ask(service, request).await?;
        if let Some(database) = self.databases.get_mut(service) {
            let tables = match (&handler, &reply) {
                (Some(operation), Reply::Failed(_)) if is_request => database.take_late(operation).await?,
                _ => database.counters.take().await?,
            };
            database.steps.extend(handler.map(|handler| StepReads { handler, tables }));
        }
        Ok(reply)
    }

    async fn ask_and_kill(&mut self, service: &str, request: Request, after: Duration) -> anyhow::Result<()> {
        self.mesh.ask_and_kill(service, request, after).await
    }

    async fn inject(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        self.mesh.inject(event).await
    }

    async fn collect(&mut self, patient: bool) -> anyhow::Result<Vec<StoredEvent>> {
        self.mesh.collect(patient).await
    }
}
