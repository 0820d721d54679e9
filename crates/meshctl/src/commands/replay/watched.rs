//! A sandbox that notes the tables of each step, and so can say which rows a capture lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use project::Service;
use project::language::Language;
use replay::protocol::{Reply, Request};
use replay::{Difference, Flow, Missing, Sandbox, Services, StoredEvent};
use sandbox::servers::Servers;
use sandbox::stepped::SteppedMesh;
use tokio::time::Instant;

use super::reads::{self, Origin, Step};
use super::usage::{Counters, Usage};

/// An idle session of PostgreSQL reports its counters after ten seconds.
const REPORTED_WITHIN: Duration = Duration::from_secs(11);
const POLL: Duration = Duration::from_millis(100);

pub(super) struct Watched<'a> {
    mesh: &'a mut SteppedMesh,
    databases: BTreeMap<String, Database>,
}

struct Database {
    service: Service,
    counters: Counters,
    /// The steps of the current flow.
    steps: Vec<Step>,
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
        Ok(Self { mesh, databases })
    }

    pub(super) fn begin_flow(&mut self) {
        self.databases.values_mut().for_each(|database| database.steps.clear());
    }

    /// The tables on which a difference depends, and whose rows the capture lacks.
    pub(super) async fn missing_rows(&mut self, captured: &Flow, first: &Difference) -> sqlx::Result<Vec<Missing>> {
        let Difference { service, subscriber, .. } = first;
        // A service that exports its own state knows best what its handlers read.
        let database = self.databases.get_mut(service).filter(|_| captured.sections(service).own.is_none());
        let Some(database) = database else { return Ok(Vec::new()) };
        let origins = database.origins(captured).await?;
        let mut missing = Vec::new();
        for table in reads::uncaptured(&database.steps, subscriber, &origins) {
            let mut keys = database.counters.primary_key(table).await?;
            keys.retain(|column| has_field(captured, column));
            let (line, option) = declaration(&database.service, table, &keys);
            missing.push(if origins[table] == Origin::Newer {
                let what = format!("the table {table} as {service} found it: its rows are as of the capture");
                Missing::new(what, format!("set `{option}` where {service} names that table"))
            } else {
                Missing::new(
                    format!("the table {table}, which {service} has read"),
                    format!("add `{line}` to {service}"),
                )
            });
        }
        Ok(missing)
    }
}

impl Database {
    /// The origin of each table that the flow has used.
    async fn origins(&mut self, captured: &Flow) -> sqlx::Result<BTreeMap<String, Origin>> {
        let keys: Vec<&str> = captured.events.iter().map(|event| event.metadata().key.as_str()).collect();
        let mut origins = BTreeMap::from([("mesh.saga_state".to_owned(), Origin::Captured)]);
        let newer = captured.newer_tables(&self.service.name);
        for entry in captured.sections(&self.service.name).tables {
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

/// Whether an event of the flow has a field of this name, other than the one with its own key.
fn has_field(flow: &Flow, name: &str) -> bool {
    flow.events.iter().any(|event| {
        let body = String::from_utf8_lossy(&event.raw().body);
        let own_key = serde_json::from_str::<serde_json::Value>(&body).is_ok_and(|it| it[name] == event.metadata().key);
        body.contains(&format!("{name:?}:")) && !own_key
    })
}

/// The line with which a service records a table as its handlers find it, and the option in that line which asks for it.
fn declaration(service: &Service, table: &str, keys: &[String]) -> (String, &'static str) {
    let pairs = |sign: &str| Vec::from_iter(keys.iter().map(|key| format!("{key:?}{sign} {key:?}")));
    match Language::of_service(service) {
        Some(Language::Python) => {
            (format!("mesh.capture({table:?}, keys={{{}}}, as_found=True)", pairs(":").join(", ")), "as_found=True")
        }
        Some(Language::TypeScript) => (
            format!("mesh.capture({table:?}, {{ keys: {{{}}}, asFound: true }})", pairs(":").join(", ")),
            "asFound: true",
        ),
        None if service.subscribers.is_some() => (
            format!("tables = [{{ name = {table:?}, keys = {{{}}}, as_found = true }}]", pairs(" =").join(", ")),
            "as_found = true",
        ),
        None => {
            let keys = Vec::from_iter(pairs(",").iter().map(|pair| format!(".key({pair})"))).concat();
            (format!(".capture(Table::new({table:?}){keys}.as_found())"), ".as_found()")
        }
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
            database.steps.extend(handler.map(|handler| Step { handler, tables }));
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
