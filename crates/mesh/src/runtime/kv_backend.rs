//! The start-up steps of a service without a database: its buckets.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use super::cli::{self, Invocation};
use super::kv_service::KvService;
use super::startup::{BROKER_TIMEOUT, Backend, Parts, Process, Role};
use crate::admin::erasure::Erasures;
use crate::admin::replay::Replayer;
use crate::base::config::ProcessConfig;
use crate::base::context::ServiceContext;
use crate::base::errors::Refused;
use crate::base::lifecycle::Check;
use crate::base::patience;
use crate::delivery::Registry;
use crate::handler::act::ActRules;
use crate::handler::kv::Kv;
use crate::maintenance::kv_upkeep;
use crate::nats::Broker;
use crate::store::kv::KvInbox;
use crate::store::kv::declared::{Buckets, DeclaredError};
use crate::store::kv::erasure::KvEraser;
use crate::store::kv::redrive::KvRedriver;

impl Backend for KvService {
    type Config = ProcessConfig;
    type Store = KvRedriver;
    type Connections = ();

    const CHECKED: &'static str = "NATS, the consumer and the buckets";

    fn parse(&self) -> Result<Invocation<ProcessConfig>, ExitCode> {
        cli::parse_kv_process(self.name, self.build)
    }

    fn process_config(config: &ProcessConfig) -> &ProcessConfig {
        config
    }

    fn registry(&self) -> &Registry<Kv> {
        &self.registry
    }

    fn name(&self) -> &'static str {
        self.name
    }

    fn context(&self) -> Arc<ServiceContext> {
        ServiceContext::new(self.name, self.build, Arc::clone(&self.clock))
    }

    fn describe(&self) -> serde_json::Value {
        self.description()
    }

    async fn connect(&self, _: &ProcessConfig, process: &Process) -> anyhow::Result<()> {
        process.lifecycle.readiness().without_database();
        Ok(())
    }

    /// Buckets that cannot be checked at the start are checked again while the process runs.
    async fn verify(&self, _: &ProcessConfig, process: &Process, broker: &Broker, strict: bool) -> anyhow::Result<()> {
        let buckets = Buckets::of(self.name, &self.buckets);
        if strict {
            return buckets.check(broker).await.map_err(|error| Refused(error.to_string()).into());
        }
        match tokio::time::timeout(patience::limit(BROKER_TIMEOUT), buckets.check(broker)).await {
            Ok(Ok(())) => process.lifecycle.readiness().holds(Check::Buckets),
            Ok(Err(error @ (DeclaredError::Missing { .. } | DeclaredError::Drifted { .. }))) => {
                return Err(Refused(error.to_string()).into());
            }
            Ok(Err(error)) => tracing::warn!(%error, "the buckets cannot be checked yet"),
            Err(_) => tracing::warn!("the buckets cannot be checked yet"),
        }
        Ok(())
    }

    fn spawn(self, _: &ProcessConfig, (): (), process: &Process, broker: &Arc<Broker>) -> Parts<KvRedriver> {
        let Process { role, context, lifecycle } = process;
        let in_sandbox = *role == Role::Sandbox;
        // A sandbox has no replicas, so another process's claim can only be left over from a kill.
        let claims_last = if in_sandbox { Duration::ZERO } else { self.execution_max() };
        let inbox = KvInbox::new(Arc::clone(broker), Arc::clone(context), claims_last);
        let buckets = Buckets::of(self.name, &self.buckets);
        let upkeep = kv_upkeep::run(buckets, inbox.clone(), Arc::clone(broker), lifecycle.clone());
        lifecycle.spawn_essential("upkeep", upkeep);
        let erasures = Erasures::new(KvEraser::new(inbox.clone(), &self.buckets), context, &self.registry);
        lifecycle.spawn_essential("erasures", erasures.run(Arc::clone(broker), lifecycle.soft().clone()));
        let replayer = Replayer::new(inbox.clone(), context, self.registry, in_sandbox);
        Parts {
            inbox,
            replayer,
            mesh: None,
            rebuilder: None,
            act_rules: ActRules::default(),
            routes: axum::Router::new(),
            openapi: None,
        }
    }
}
