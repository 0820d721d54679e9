//! One running process of a service without a database.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::net::TcpListener;

use super::cli::{self, KvInvocation};
use super::kv_service::KvService;
use super::process::check::reach_broker;
use super::process::{answer_control, check_durable, until_stopped};
use super::service;
use crate::admin::control;
use crate::admin::heartbeat::Beat;
use crate::admin::replay::{Replayer, sandbox};
use crate::base::config::ProcessConfig;
use crate::base::context::ServiceContext;
use crate::base::errors::Refused;
use crate::base::lifecycle::{Check, Lifecycle};
use crate::consumer::Consumer;
use crate::delivery::Delivery;
use crate::http;
use crate::maintenance::kv_upkeep;
use crate::nats::{Broker, BrokerOptions};
use crate::store::kv::KvInbox;
use crate::store::kv::declared::{self, DeclaredError};
use crate::store::kv::redrive::KvRedriver;

pub(super) async fn main(service: KvService) -> ExitCode {
    let (name, build) = (service.name, service.build);
    let invocation = match cli::parse_kv_process(name, build) {
        Ok(invocation) => invocation,
        Err(code) => return code,
    };
    let outcome = match invocation {
        KvInvocation::Describe => {
            println!("{:#}", service.description());
            Ok(())
        }
        KvInvocation::Serve(config) => run(service, &config).await,
        KvInvocation::Check(config) => check(&service, &config).await,
    };
    cli::finish(name, outcome)
}

async fn run(service: KvService, config: &ProcessConfig) -> anyhow::Result<()> {
    let context = ServiceContext::new(service.name, service.build, Arc::clone(&service.clock));
    let shared = Arc::clone(&context);
    until_stopped(
        &context,
        config,
        |lifecycle| async move { start(service, config, shared, &lifecycle).await.map(drop) },
    )
    .await
}

/// Looks at all that [`start`] needs, and changes nothing.
pub(crate) async fn check(service: &KvService, config: &ProcessConfig) -> anyhow::Result<()> {
    let context = ServiceContext::new(service.name, service.build, Arc::clone(&service.clock));
    let broker = reach_broker(&service.registry, config, &context).await?;
    declared::Buckets::of(service).check(&broker).await.map_err(|error| Refused(error.to_string()))?;
    println!("{}: NATS, the consumer and the buckets are as this build needs them", service.name);
    Ok(())
}

/// Connects and checks everything, then spawns it. Returns the address of the HTTP interface.
pub(crate) async fn start(
    service: KvService,
    config: &ProcessConfig,
    context: Arc<ServiceContext>,
    lifecycle: &Lifecycle,
) -> anyhow::Result<SocketAddr> {
    service::check(&service.registry)?;
    let in_sandbox = sandbox::is_asked_for(config)?;
    let exposition = crate::base::metrics::install()?;
    crate::base::metrics::build_info(context.name, context.build, context.instance.to_string());
    service.registry.declare_metrics();
    lifecycle.readiness().without_database();
    let broker = Broker::connect(BrokerOptions::of(config), Arc::clone(&context)).await?;
    check_durable(service.name, &service.registry, &broker).await?;
    check_buckets(&service, &broker, lifecycle).await?;
    let listener = TcpListener::bind(config.listen).await.with_context(|| format!("listen on {}", config.listen))?;
    let address = listener.local_addr().context("the address that was bound")?;
    tracing::info!(service = context.name, build = context.build, instance = %context.instance, %address, "starting");
    let router = http::router(lifecycle.readiness(), axum::Router::new(), None, exposition);
    lifecycle.spawn_essential("http", http::serve(listener, router, lifecycle.clone()));
    spawn(service, config, &context, &broker, lifecycle, in_sandbox);
    Ok(address)
}

fn spawn(
    service: KvService,
    config: &ProcessConfig,
    context: &Arc<ServiceContext>,
    broker: &Arc<Broker>,
    lifecycle: &Lifecycle,
    in_sandbox: bool,
) {
    let beat = Beat::new(context, lifecycle, broker, None, &service.registry);
    lifecycle.spawn_essential("ops", crate::admin::heartbeat::run(beat));
    // A sandbox has no replicas, so a claim of another process is that of one that was killed.
    let claims_last = if in_sandbox { Duration::ZERO } else { service.execution_max() };
    let inbox = KvInbox::new(Arc::clone(broker), Arc::clone(context), claims_last);
    let replayer = Arc::new(Replayer::new(inbox.clone(), context, service.registry.clone(), in_sandbox));
    let delivery = Delivery::new(inbox.clone(), Arc::clone(context), config.newer_version_wait).until(lifecycle.soft());
    let redriver = KvRedriver::new(service.registry.clone(), delivery.clone());
    lifecycle.spawn_essential("operations", Arc::clone(&redriver).follow_operations(lifecycle.soft().clone()));
    lifecycle.spawn_essential("releases", Arc::clone(&redriver).follow_releases(lifecycle.soft().clone()));
    let answering = (Arc::clone(context), lifecycle.clone());
    let serve = move |client| {
        control::kv::serve(
            client,
            Arc::clone(&answering.0),
            answering.1.clone(),
            Arc::clone(&redriver),
            Arc::clone(&replayer),
        )
    };
    lifecycle
        .spawn_essential("control", answer_control(Arc::clone(broker), Arc::clone(context), lifecycle.clone(), serve));
    let buckets = declared::Buckets::of(&service);
    lifecycle.spawn_essential("upkeep", kv_upkeep::run(buckets, inbox, Arc::clone(broker), lifecycle.clone()));
    if in_sandbox || service.registry.is_empty() {
        lifecycle.readiness().holds(Check::Consumer);
        return;
    }
    let consumer = Consumer::new(
        context.name,
        Arc::clone(broker),
        service.registry,
        delivery,
        lifecycle.readiness().clone(),
        config.concurrency as usize,
    );
    lifecycle.spawn_essential("consumer", consumer.run(lifecycle.soft().clone()));
}

/// How long a start waits for the buckets before it goes on without: they are looked at again while the process runs.
const BUCKETS_PATIENCE: Duration = Duration::from_secs(4);

/// Buckets that are missing or have drifted end the start at once; a broker that does not answer does not.
async fn check_buckets(service: &KvService, broker: &Arc<Broker>, lifecycle: &Lifecycle) -> anyhow::Result<()> {
    let buckets = declared::Buckets::of(service);
    match tokio::time::timeout(BUCKETS_PATIENCE, buckets.check(broker)).await {
        Ok(Ok(())) => lifecycle.readiness().holds(Check::Buckets),
        Ok(Err(error @ (DeclaredError::Missing { .. } | DeclaredError::Drifted { .. }))) => {
            return Err(Refused(error.to_string()).into());
        }
        Ok(Err(error)) => tracing::warn!(%error, "the buckets cannot be checked yet"),
        Err(_) => tracing::warn!("the buckets cannot be checked yet"),
    }
    Ok(())
}
