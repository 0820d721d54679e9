//! The start-up steps of a service with a database: pools, schema, relay, maintenance and timers.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use super::cli::{self, Invocation};
use super::service::Service;
use super::startup::{Backend, DefinitionError, Parts, Process, Role};
use crate::admin::erasure::Erasures;
use crate::admin::rebuild::Rebuilder;
use crate::admin::replay::{sandbox, tables};
use crate::base::config::{CONNECTIONS_RESERVED, Config, DatabaseUrl, IDLE_IN_TRANSACTION, ProcessConfig, RelayMode};
use crate::base::context::ServiceContext;
use crate::base::errors::Refused;
use crate::delivery::Registry;
use crate::handler::mesh::Mesh;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::timer;
use crate::handler::tx::{Database, Worker};
use crate::http;
use crate::maintenance::janitor::{self, Janitor};
use crate::maintenance::{cron, full_pool, poll, upkeep, vacuum};
use crate::nats::Broker;
use crate::outbox::handover::Handover;
use crate::outbox::reconcile::{self, Reconciler};
use crate::outbox::relay::Relay;
use crate::outbox::schedule::scheduler;
use crate::outbox::wake;
use crate::postgres::pools::{self, Pools};
use crate::postgres::privileges::{self, Purpose};
use crate::postgres::sessions::Sessions;
use crate::postgres::{schema, stranded};
use crate::recovery::Recovery;
use crate::sidecar::delivery::readiness;
use crate::sidecar::handler::library::Program;
use crate::store::postgres::SqlInbox;
use crate::store::postgres::dead_letter::Redriver;
use crate::store::postgres::erasure::SqlEraser;

impl Backend for Service {
    type Config = Config;
    type Store = Redriver;
    type Connections = Pools;

    const CHECKED: &'static str = "the database, its tables, NATS and the consumer";

    fn parse(&self) -> Result<Invocation<Config>, ExitCode> {
        cli::parse_process(self.name, self.build)
    }

    fn process_config(config: &Config) -> &ProcessConfig {
        &config.process
    }

    fn registry(&self) -> &Registry {
        &self.registry
    }

    fn name(&self) -> &'static str {
        self.name
    }

    fn context(&self) -> Arc<ServiceContext> {
        self.new_context()
    }

    fn describe(&self) -> serde_json::Value {
        self.description()
    }

    async fn migrate(&self, url: &DatabaseUrl) -> anyhow::Result<()> {
        // The log says for whom a migration waits.
        crate::base::telemetry::log_to_standard_error();
        let name = format!("{} migrate", self.name);
        let target = schema::Reached::wait_for(url, &name).await.map_err(schema::SchemaError::from)?;
        schema::migrate_service(&target, self.name, &self.migrations).await?;
        println!("{}: the schema is up to date", self.name);
        Ok(())
    }

    /// A hanging handler has to time out before the database ends its session. That would count as an outage, which uses no
    /// attempt, so the handler would be retried for ever.
    fn validate(&self) -> anyhow::Result<()> {
        #[cfg(feature = "cron")]
        crate::handler::cron::validate(&self.crons)?;
        if let Some(name) = self.duplicate_saga() {
            return Err(Refused(format!("two sagas are named {name}: rename one")).into());
        }
        let mut transactional = self.registry.iter().filter(|subscriber| !subscriber.kind().makes_requests());
        let slow = transactional.find(|subscriber| subscriber.policy().timeout > IDLE_IN_TRANSACTION);
        slow.map_or(Ok(()), |slow| {
            Err(DefinitionError::OutlastsTransaction { name: slow.name(), timeout: slow.policy().timeout }.into())
        })
    }

    async fn connect(&self, config: &Config, Process { role, context, lifecycle }: &Process) -> anyhow::Result<Pools> {
        if self.has_external_consumer && *role == Role::Serve {
            tracing::info!(
                "this sidecar only publishes the outbox. To deliver events too, start the service with `meshctl run`, or set \
                 MESH_SUBSCRIBERS and MESH_PROGRAM_URL"
            );
        }
        let pools = Pools::connect(config, context, *role != Role::Sandbox).await?;
        pools::retry_during_outage(context, || pools.check_schema(self.name, &self.migrations, lifecycle)).await?;
        if relays(*role, config) {
            pools.check_relay(context).await?;
        }
        if *role == Role::Sandbox {
            sandbox::free_leases(&pools.work).await?;
        } else if let Some(recorded) = tables::to_record(&self.tables) {
            context.recorded_tables.get_or_init(|| recorded);
        }
        Ok(pools)
    }

    async fn check_privileges(&self, config: &Config, pools: &Pools) -> anyhow::Result<()> {
        privileges::check(&pools.work, Purpose::Service).await?;
        if relays(Role::Serve, config) {
            privileges::check(&pools.relay, Purpose::Relay).await?;
        }
        Ok(())
    }

    async fn verify(&self, config: &Config, process: &Process, broker: &Broker, strict: bool) -> anyhow::Result<()> {
        janitor::check(config.retention, broker).await.map_err(|error| Refused(error.to_string()))?;
        // This follows the last check, so that a build which is refused leaves the declarations of the running one alone.
        if !strict
            && process.role == Role::Serve
            && let Some(events) = self.sql_declarations()
        {
            events.store(&config.database_url, &process.context, process.lifecycle.readiness()).await;
        }
        Ok(())
    }

    async fn try_start(&self, config: &Config, broker: Option<&Broker>, within: Duration) -> anyhow::Result<()> {
        if let Some(broker) = broker {
            janitor::check(config.retention, broker).await.map_err(|error| Refused(error.to_string()))?;
        }
        match &self.program_health {
            Some(health) => readiness::until_working(health, within).await,
            None => Ok(()),
        }
    }

    fn spawn(mut self, config: &Config, pools: Pools, process: &Process, broker: &Arc<Broker>) -> Parts<Redriver> {
        let Process { role, context, lifecycle } = process;
        let (handover, handed) = Handover::new();
        let sessions = Sessions::over(pools.work.clone(), context.links.clone());
        let database = Database { sessions, handover, worker: Worker::Runtime };
        let mesh = Mesh::new(database.clone(), Arc::clone(context), lifecycle.clone()).recording(self.records_requests);
        let soft = lifecycle.soft();
        self.share_connections(config, &mesh);
        if relays(*role, config) {
            let pool = pools.relay_pool(config, lifecycle);
            let mut relay = Relay::new(pool, Arc::clone(context), Arc::clone(broker), handed, soft.clone());
            if *role == Role::Sandbox {
                relay.move_at_once();
            }
            lifecycle.spawn_essential("relay", relay.run());
        }
        lifecycle.spawn_essential("wake", wake::run(Arc::clone(broker), Arc::clone(context), soft.clone()));
        if *role != Role::Sandbox {
            spawn_maintenance(config, &mesh, &database.sessions, broker, &self.sagas);
            lifecycle
                .spawn_essential("schedule", scheduler::run(pools.work.clone(), Arc::clone(context), soft.clone()));
            let recovery = Recovery::new(&mesh, broker, config, self.registry.clone(), self.replay.clone())
                .with_sagas(self.sagas.clone())
                .with_program(self.remote_operations.as_ref().map(|it| Arc::clone(&it.program)))
                .with_only_publishing(self.only_publishing.clone())
                .with_external_consumer(self.has_external_consumer);
            lifecycle.spawn_essential("recovery", recovery.run());
        }
        watch_database(config, &pools, process);
        let tables = schema::Tables::of(self.name, &self.migrations);
        let has_pooler = config.relay_database_url.is_some();
        lifecycle.spawn_essential("upkeep", upkeep::run(mesh.clone(), Arc::clone(broker), tables, has_pooler));
        let replayer = self.replayer(&mesh, *role == Role::Sandbox);
        let act_rules = self.take_act_rules();
        let inbox = SqlInbox::new(database, Arc::clone(context)).replaying(*role == Role::Sandbox);
        let rebuilder = Rebuilder::new(inbox.clone(), self.registry.clone(), broker);
        if *role == Role::Serve {
            let erasures = Erasures::new(SqlEraser(pools.work.clone()), context, &self.registry);
            lifecycle.spawn_essential("erasures", erasures.run(Arc::clone(broker), soft.clone()));
            lifecycle.spawn_essential("rebuild", Arc::clone(&rebuilder).run(soft.clone()));
            if let Some(program) = self.remote_operations.as_ref().map(|it| Arc::clone(&it.program)) {
                let following = follow_hints(program, Arc::clone(context));
                lifecycle.spawn_essential("hints", soft.clone().run_until_cancelled_owned(following));
            }
            #[cfg(feature = "cron")]
            let crons = self.start_crons(&mesh);
            #[cfg(not(feature = "cron"))]
            let crons = Vec::new();
            // A sidecar without declarations does not know which schedules the service has.
            if !self.has_external_consumer {
                let marking = cron::mark_undeclared(pools.work.clone(), Arc::clone(context), crons);
                lifecycle.spawn_essential("cron", soft.clone().run_until_cancelled_owned(marking));
            }
            for (timer, period) in self.timers {
                timer::start(timer, period, &mesh);
            }
            self.program_health.into_iter().for_each(|health| readiness::watch(health, context, lifecycle));
        }
        let routes = if *role == Role::Relay { axum::Router::new() } else { self.routes };
        Parts {
            inbox,
            rebuilder: Some(rebuilder),
            replayer,
            act_rules,
            routes: http::guard(routes.with_state(mesh.clone()), &mesh),
            openapi: self.openapi.filter(|_| *role == Role::Serve),
            mesh: Some(mesh),
        }
    }
}

impl Service {
    /// Limits the connections of deliveries. In a sidecar, the library's health checks tell the size of their pool later.
    fn share_connections(&self, config: &Config, mesh: &Mesh) {
        let connections = &mesh.context().connections;
        connections.share_among(self.registry.competitors());
        if self.registry.iter().any(|subscriber| subscriber.kind().is_in_rust()) {
            let for_deliveries = config.database_connections_max.saturating_sub(CONNECTIONS_RESERVED);
            connections.limit(for_deliveries as usize, config.process.concurrency as usize);
        }
        let watching = full_pool::watch(connections.clone(), mesh.pool().clone(), self.program_health.clone());
        mesh.lifecycle().spawn_essential("pool", mesh.lifecycle().soft().clone().run_until_cancelled_owned(watching));
    }
}

/// Starts the tasks that notice silent connections and outages.
fn watch_database(config: &Config, pools: &Pools, process: &Process) {
    let Process { context, lifecycle, .. } = process;
    for sentinel in pools.sentinels(config) {
        lifecycle.spawn_essential("sentinel", sentinel.watch(lifecycle.soft().clone()));
    }
    lifecycle.spawn_essential("outages", pools.outages(config, context).watch(lifecycle.soft().clone()));
}

/// Wakes the relay whenever a library has committed the events of a request.
async fn follow_hints(program: Arc<dyn Program>, context: Arc<ServiceContext>) {
    loop {
        program.committed().await;
        context.wake.events_committed();
    }
}

/// Whether the process publishes committed events.
fn relays(role: Role, config: &Config) -> bool {
    role != Role::Serve || config.relay == RelayMode::Inside
}

/// Starts the reconciler and the janitor, which one replica runs for all, the shared poll, and the watchers for blocked vacuum
/// and for transactions stranded by a clock step.
fn spawn_maintenance(config: &Config, mesh: &Mesh, sessions: &Sessions, broker: &Arc<Broker>, sagas: &[SagaOutline]) {
    let lifecycle = mesh.lifecycle();
    let retention = config.retention;
    let parts = || (mesh.pool().clone(), Arc::clone(mesh.context()), Arc::clone(broker), lifecycle.soft().clone());
    let (_, context, connection, soft) = parts();
    let settings = reconcile::Settings { every: retention.reconcile_every, kept: retention.outbox_sent };
    lifecycle
        .spawn_essential("reconcile", Reconciler::new(sessions.clone(), context, connection, soft, settings).run());
    let (pool, context, connection, soft) = parts();
    lifecycle.spawn_essential("janitor", Janitor::new(pool, context, connection, soft, retention, sagas).run());
    let (_, context, _, soft) = parts();
    lifecycle.spawn_essential("poll", poll::run(sessions.clone(), context, soft));
    let (pool, context, _, soft) = parts();
    lifecycle.spawn_essential("vacuum", vacuum::watch(pool, context, soft));
    let (pool, context, _, soft) = parts();
    lifecycle.spawn_essential("stranded", stranded::watch(pool, context, soft));
}
