//! Starts the process of a service. Everything is configured, connected and checked before anything is spawned.
//!
//! The sequence is the same with and without a database; a [`Backend`] supplies the steps that differ.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::cli::{self, Invocation};
use crate::admin::control::{self, Control};
use crate::admin::heartbeat::{self, Beat};
use crate::admin::rebuild::Rebuilder;
use crate::admin::replay::{Replayer, sandbox};
use crate::base::config::{DatabaseUrl, IDLE_IN_TRANSACTION, ProcessConfig};
use crate::base::context::ServiceContext;
use crate::base::errors::{Refused, describe};
use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::metrics;
use crate::base::patience;
use crate::base::telemetry::Telemetry;
use crate::consumer::{self, Consumer, DurableError};
use crate::delivery::{Delivery, Inbox, Registry};
use crate::handler::act::ActRules;
use crate::handler::mesh::Mesh;
use crate::handler::rate::Rate;
use crate::http;
use crate::maintenance::stream_health;
use crate::nats::stream::{Consumption, Stream};
use crate::nats::{Broker, BrokerOptions};
use crate::store::DeadLetterStore;

/// How long a start waits for NATS before it continues without. Events wait in the outbox meanwhile.
pub(super) const BROKER_TIMEOUT: Duration = Duration::from_secs(4);

/// How long `check` waits for a database that cannot be reached. A start waits for as long as it takes.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Serve,
    /// Only publishes from the outbox.
    Relay,
    /// Serves, but consumes nothing and runs no timer or maintenance: a replay drives each step.
    Sandbox,
}

/// The context that handlers receive with store `S`.
type HandlerContext<S> = <<S as DeadLetterStore>::Inbox as Inbox>::Context;

/// The inbox of backend `B`.
type InboxOf<B> = <<B as Backend>::Store as DeadLetterStore>::Inbox;

/// The steps of a start that depend on where a service keeps its inbox.
pub(crate) trait Backend: Sized {
    type Config;
    type Store: DeadLetterStore;
    /// The connections that [`Backend::connect`] opens.
    type Connections;

    /// The dependencies that `check` verifies, for its message.
    const CHECKED: &'static str;

    /// Reads the command line and the environment. The error is the exit code; its reason has been printed.
    fn parse(&self) -> Result<Invocation<Self::Config>, ExitCode>;

    fn name(&self) -> &'static str;

    fn process_config(config: &Self::Config) -> &ProcessConfig;

    /// The context of a new process.
    fn context(&self) -> Arc<ServiceContext>;

    fn registry(&self) -> &Registry<HandlerContext<Self::Store>>;

    fn describe(&self) -> serde_json::Value;

    async fn migrate(&self, _: &DatabaseUrl) -> anyhow::Result<()> {
        anyhow::bail!("the service has no database")
    }

    /// Refuses subscribers that this backend cannot run.
    fn validate(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Connects to the backend's dependencies other than NATS, and checks them.
    async fn connect(&self, config: &Self::Config, process: &Process) -> anyhow::Result<Self::Connections>;

    /// Checks the privileges of its database roles. Only `check` does: a running service may never need some of them.
    async fn check_privileges(&self, _: &Self::Config, _: &Self::Connections) -> anyhow::Result<()> {
        Ok(())
    }

    /// Checks the backend's NATS resources. Start-up continues if NATS is unreachable; a `strict` check fails.
    async fn verify(
        &self,
        config: &Self::Config,
        process: &Process,
        broker: &Broker,
        strict: bool,
    ) -> anyhow::Result<()>;

    /// The backend's part of [`try_start`]. `broker` is `None` while NATS is down.
    async fn try_start(&self, _: &Self::Config, _broker: Option<&Broker>, _within: Duration) -> anyhow::Result<()> {
        Ok(())
    }

    /// Spawns its own tasks, and returns what the shared ones need.
    fn spawn(
        self,
        config: &Self::Config,
        connections: Self::Connections,
        process: &Process,
        broker: &Arc<Broker>,
    ) -> Parts<Self::Store>;
}

/// The process that is being started.
pub(crate) struct Process {
    pub(crate) role: Role,
    pub(crate) context: Arc<ServiceContext>,
    pub(crate) lifecycle: Lifecycle,
}

impl Process {
    pub(crate) fn new(service: &impl Backend, role: Role) -> Self {
        Self { role, context: service.context(), lifecycle: Lifecycle::new() }
    }
}

/// A backend's contribution to the tasks that every process has.
pub(crate) struct Parts<S: DeadLetterStore> {
    pub(super) inbox: S::Inbox,
    pub(super) replayer: Replayer<S::Inbox>,
    pub(super) mesh: Option<Mesh>,
    pub(super) rebuilder: Option<Arc<Rebuilder>>,
    pub(super) act_rules: ActRules,
    pub(super) routes: Router,
    pub(super) openapi: Option<serde_json::Value>,
}

/// Runs the subcommand that the command line names.
pub(super) async fn main<B: Backend>(service: B) -> ExitCode {
    match service.parse() {
        Ok(invocation) => invoke(service, invocation).await,
        Err(code) => code,
    }
}

pub(super) async fn invoke<B: Backend>(service: B, invocation: Invocation<B::Config>) -> ExitCode {
    let name = service.name();
    let outcome = match invocation {
        Invocation::Describe => {
            println!("{:#}", service.describe());
            Ok(())
        }
        Invocation::Migrate(url) => service.migrate(&url).await,
        Invocation::Check(config) => check(&service, &config).await,
        Invocation::TryStart(config, within) => try_start(&service, &config, within).await,
        Invocation::Serve(config) => match sandbox::is_asked_for(B::process_config(&config)) {
            Ok(true) => run(service, &config, Role::Sandbox).await,
            Ok(false) => run(service, &config, Role::Serve).await,
            Err(refused) => Err(refused.into()),
        },
        Invocation::Relay(config) => run(service, &config, Role::Relay).await,
    };
    cli::finish(name, outcome)
}

/// Runs the process until it is told to stop. Logs exist, and are flushed, whether or not the start succeeds.
async fn run<B: Backend>(service: B, config: &B::Config, role: Role) -> anyhow::Result<()> {
    let process = Process::new(&service, role);
    let logs = &B::process_config(config).telemetry;
    let telemetry = Telemetry::init(&process.context, logs.format, &logs.filter, logs.otlp_endpoint.as_deref())?;
    let outcome = until_stopped(service, config, &process).await;
    if let Err(error) = &outcome {
        tracing::error!(error = describe(&**error), "ending");
    }
    telemetry.shut_down();
    outcome
}

async fn until_stopped<B: Backend>(service: B, config: &B::Config, process: &Process) -> anyhow::Result<()> {
    let lifecycle = &process.lifecycle;
    lifecycle.listen_for_signals().context("listen for signals")?;
    if let Some(started) = lifecycle.soft().run_until_cancelled(start(service, config, process)).await {
        started?;
    }
    lifecycle.soft().cancelled().await;
    stop(lifecycle, B::process_config(config).drain).await
}

/// Drains in-flight work, and fails if an essential task ended unexpectedly.
pub(super) async fn stop(lifecycle: &Lifecycle, drain: Duration) -> anyhow::Result<()> {
    lifecycle.drain(drain).await?;
    if let Some(task) = lifecycle.failed() {
        anyhow::bail!("`{task}` ended unexpectedly");
    }
    tracing::info!("stopped");
    Ok(())
}

/// Connects and checks everything, then spawns it. Returns the HTTP address, and what the routes of a service with a database
/// share.
pub(crate) async fn start<B: Backend>(
    service: B,
    config: &B::Config,
    process: &Process,
) -> anyhow::Result<(SocketAddr, Option<Mesh>)> {
    let Process { role, context, lifecycle } = process;
    let shared = B::process_config(config);
    let exposition = metrics::install()?;
    let listener = TcpListener::bind(shared.listen).await.with_context(|| format!("listen on {}", shared.listen))?;
    let address = listener.local_addr().context("the address that was bound")?;
    let (connections, broker) = tokio::select! {
        connected = connect(&service, config, process) => connected?,
        never = http::serve_while_starting(&listener, lifecycle.readiness(), exposition.clone()) => match never {},
    };
    tracing::info!(service = context.name, build = context.build, instance = %context.instance, %address, ?role, "starting");
    let registry = service.registry().clone();
    let parts = service.spawn(config, connections, process, &broker);
    let mesh = parts.mesh.clone();
    let router = http::router(lifecycle.readiness(), parts.routes.clone(), parts.openapi.clone(), Some(exposition));
    lifecycle.spawn_essential("http", http::serve(listener, router, lifecycle.clone()));
    spawn(parts, registry, shared, process, &broker);
    Ok((address, mesh))
}

/// The steps of a start that can fail. Nothing is spawned yet.
pub(super) async fn connect<B: Backend>(
    service: &B,
    config: &B::Config,
    process: &Process,
) -> anyhow::Result<(B::Connections, Arc<Broker>)> {
    let Process { role, context, .. } = process;
    let shared = B::process_config(config);
    check_definition(service)?;
    metrics::build_info(context.name, context.build, context.instance.to_string());
    service.registry().declare_metrics();
    let connections = service.connect(config, process).await?;
    let broker = Broker::connect(BrokerOptions::of(shared), Arc::clone(context)).await?;
    if *role != Role::Relay {
        check_consumer::<InboxOf<B>>(process, service.registry(), &broker).await?;
    }
    service.verify(config, process, &broker, false).await?;
    Ok((connections, broker))
}

fn check_definition<B: Backend>(service: &B) -> anyhow::Result<()> {
    if let Some(name) = service.registry().duplicate_name() {
        return Err(DefinitionError::DuplicateSubscriber(name).into());
    }
    for subscriber in service.registry().iter() {
        if subscriber.options().rates().any(Rate::is_zero) {
            return Err(DefinitionError::ZeroRate(subscriber.name()).into());
        }
        if subscriber.options().fairness.is_some() && !InboxOf::<B>::QUEUES {
            return Err(DefinitionError::FairnessWithoutDatabase(subscriber.name()).into());
        }
    }
    service.validate()
}

/// Spawns the tasks that every process of its role has. Each ends at the lifecycle's soft token.
pub(super) fn spawn<S: DeadLetterStore>(
    Parts { inbox, replayer, mesh, rebuilder, act_rules, .. }: Parts<S>,
    registry: Registry<HandlerContext<S>>,
    config: &ProcessConfig,
    Process { role, context, lifecycle }: &Process,
    broker: &Arc<Broker>,
) {
    let soft = lifecycle.soft();
    let consumed = if *role == Role::Serve { registry.clone() } else { Registry::default() };
    let pool = mesh.as_ref().map(|mesh| mesh.pool().clone());
    lifecycle.spawn_essential("broker", Arc::clone(broker).watch(soft.clone()));
    lifecycle.spawn_essential("ops", heartbeat::run(Beat::new(context, lifecycle, broker, pool, &consumed)));
    if consumed.is_empty() {
        lifecycle.readiness().holds(Check::Consumer);
    }
    if *role == Role::Relay {
        return;
    }
    if *role != Role::Sandbox {
        let stream = Stream::new(Arc::clone(broker), context.name, Consumption::Nobody);
        lifecycle.spawn_essential("stream", stream_health::watch(stream, soft.clone()));
    }
    let delivery = Delivery::new(inbox, Arc::clone(context), config.newer_version_wait)
        .with_stream(Stream::new(Arc::clone(broker), context.name, Consumption::Nobody))
        .until(soft)
        .paced(*role == Role::Serve);
    let store = S::new(registry, delivery.clone());
    let admitted = rebuilder.as_ref().filter(|_| *role == Role::Serve).map(|rebuilder| rebuilder.admitted.clone());
    let operations = Arc::clone(&store).run_operations(soft.clone());
    lifecycle.spawn_essential("operations", once_admitted(admitted.clone(), soft.clone(), operations));
    let releases = Arc::clone(&store).run_releases(soft.clone());
    lifecycle.spawn_essential("releases", once_admitted(admitted.clone(), soft.clone(), releases));
    let handler = Control {
        context: Arc::clone(context),
        lifecycle: lifecycle.clone(),
        store,
        replayer,
        mesh,
        rebuilder,
        act_rules,
    };
    lifecycle.spawn_essential("control", control::run(Arc::new(handler), Arc::clone(broker)));
    if !consumed.is_empty() {
        let readiness = lifecycle.readiness().clone();
        let concurrency = config.concurrency as usize;
        let consumer = Consumer::new(context.name, Arc::clone(broker), consumed, delivery, readiness, concurrency);
        lifecycle.spawn_essential("consumer", once_admitted(admitted, soft.clone(), consumer.run(soft.clone())));
    }
}

/// Holds back a task that runs deliveries until the fills of new read models are recorded.
async fn once_admitted(admitted: Option<CancellationToken>, soft: CancellationToken, task: impl Future<Output = ()>) {
    if let Some(admitted) = admitted
        && soft.run_until_cancelled(admitted.cancelled()).await.is_none()
    {
        return;
    }
    task.await;
}

/// Fails start-up if the durable consumer is missing or has drifted. An unreachable broker does not fail it.
async fn check_consumer<I: Inbox>(
    process: &Process,
    registry: &Registry<I::Context>,
    broker: &Broker,
) -> anyhow::Result<()> {
    if tokio::time::timeout(patience::limit(BROKER_TIMEOUT), broker.events().connected()).await.is_err() {
        tracing::warn!("NATS cannot be reached yet; going on without it");
        return Ok(());
    }
    if process.role == Role::Sandbox || registry.is_empty() {
        return Ok(());
    }
    match consumer::verify_at_start::<I>(&broker.connection(), process.context.name, registry).await {
        Ok(()) => Ok(()),
        Err(error @ (DurableError::Missing { .. } | DurableError::Drifted { .. })) => {
            Err(Refused(error.to_string()).into())
        }
        Err(error) => {
            tracing::warn!(%error, "the durable consumer cannot be checked yet");
            Ok(())
        }
    }
}

/// The subcommand `check`: verifies what `serve` needs and changes nothing. Unlike a start, it fails without NATS.
pub(crate) async fn check<B: Backend>(service: &B, config: &B::Config) -> anyhow::Result<()> {
    let process = Process::new(service, Role::Serve);
    let connected = tokio::time::timeout(CHECK_TIMEOUT, service.connect(config, &process)).await;
    let connections = connected.context("the database cannot be reached")??;
    service.check_privileges(config, &connections).await?;
    let options = BrokerOptions::of(B::process_config(config));
    let broker = Broker::connect_now(options, Arc::clone(&process.context)).await?;
    if !service.registry().is_empty() {
        let verified =
            consumer::verify_at_start::<InboxOf<B>>(&broker.connection(), service.name(), service.registry()).await;
        verified.map_err(|error| Refused(error.to_string()))?;
    }
    service.verify(config, &process, &broker, true).await?;
    println!("{}: {} are as this build needs them", service.name(), B::CHECKED);
    Ok(())
}

/// Takes the steps of a start that precede `streams apply`, and changes nothing. A deployment declares a build's subscribers only
/// if this succeeds, because their keys then wait for that build. Like a start, it goes on while NATS is down.
async fn try_start<B: Backend>(service: &B, config: &B::Config, within: Duration) -> anyhow::Result<()> {
    check_definition(service)?;
    let process = Process::new(service, Role::Serve);
    let connected = tokio::time::timeout(CHECK_TIMEOUT, service.connect(config, &process)).await;
    connected.context("the database cannot be reached")??;
    let options = BrokerOptions::of(B::process_config(config));
    let broker = match Broker::connect_now(options, Arc::clone(&process.context)).await {
        Err(error) if error.is_outage() => {
            eprintln!("{}: warning: the NATS key was not tried: {}", service.name(), describe(&error));
            None
        }
        connected => Some(connected?),
    };
    service.try_start(config, broker.as_deref(), within).await?;
    println!("{}: this build can start", service.name());
    Ok(())
}

/// An error in a service's definition, found before it starts.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DefinitionError {
    #[error("two subscribers are named `{0}`; the inbox could not tell them apart")]
    DuplicateSubscriber(&'static str),
    #[error("subscriber `{0}` has a rate limit of 0: raise it, or pause the subscriber")]
    ZeroRate(&'static str),
    #[error(
        "subscriber `{0}` asks for fairness, which parks backlogs in a database: give the service one, or remove it"
    )]
    FairnessWithoutDatabase(&'static str),
    #[error(
        "subscriber `{name}` may take {timeout:?}, and the database ends a transaction that stands still for {}s: lower the \
         timeout of its policy, and do what takes longer outside of the handler", IDLE_IN_TRANSACTION.as_secs()
    )]
    OutlastsTransaction { name: &'static str, timeout: Duration },
    #[error("the application's pool leads to another database than the one that the service is configured with")]
    OtherDatabase,
}
