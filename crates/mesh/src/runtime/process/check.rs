//! What `check` does: it looks at all that `serve` needs, by the way that `serve` takes, and changes nothing.

use std::sync::Arc;

use super::Role;
use crate::base::config::{Config, ProcessConfig};
use crate::base::context::ServiceContext;
use crate::base::errors::Refused;
use crate::base::lifecycle::Lifecycle;
use crate::consumer;
use crate::delivery::Registry;
use crate::maintenance::janitor;
use crate::nats::{Broker, BrokerOptions};
use crate::postgres::pools::Pools;
use crate::runtime::service::Service;

/// Where a start goes on without a broker, this fails: who asks wants to know.
pub(crate) async fn run(service: &Service, config: &Config) -> anyhow::Result<()> {
    let context = ServiceContext::new(service.name, service.build, Arc::clone(&service.clock));
    let pools = Pools::connect(config, &context).await?;
    pools.check_schema(service, &Lifecycle::new()).await?;
    if Role::Serve.relays(config) {
        pools.check_relay(&context).await?;
    }
    let broker = reach_broker(&service.registry, &config.process, &context).await?;
    janitor::check(config.retention, &broker).await.map_err(|error| Refused(error.to_string()))?;
    println!("{}: the database, its tables, NATS and the consumer are as this build needs them", service.name);
    Ok(())
}

/// Connects to NATS, and looks whether the durable is there and as it has to be.
pub(crate) async fn reach_broker<Context>(
    registry: &Registry<Context>,
    config: &ProcessConfig,
    context: &Arc<ServiceContext>,
) -> anyhow::Result<Arc<Broker>> {
    let broker = Broker::connect_now(BrokerOptions::of(config), Arc::clone(context)).await?;
    if !registry.is_empty() {
        let verified = consumer::verify(&broker.connection(), context.name, registry).await;
        verified.map_err(|error| Refused(error.to_string()))?;
    }
    Ok(broker)
}
