//! The background work of a service with a database.

use std::sync::Arc;

use crate::base::config::Config;
use crate::handler::mesh::Mesh;
use crate::maintenance::janitor::Janitor;
use crate::maintenance::vacuum;
use crate::nats::Broker;
use crate::outbox::reconcile::{self, Reconciler};
use crate::postgres::stranded;

/// Starts reconcile and the janitor, which one replica runs for all, and the watches for what keeps PostgreSQL from removing
/// dead rows and for transactions that a step of its clock has stranded.
pub(super) fn spawn(config: &Config, mesh: &Mesh, broker: &Arc<Broker>) {
    let (lifecycle, retention) = (mesh.lifecycle(), config.retention);
    let parts = || (mesh.pool().clone(), Arc::clone(mesh.context()), Arc::clone(broker), lifecycle.soft().clone());
    let (pool, context, connection, soft) = parts();
    let settings = reconcile::Settings { every: retention.reconcile_every, kept: retention.outbox_sent };
    lifecycle.spawn_essential("reconcile", Reconciler::new(pool, context, connection, soft, settings).run());
    let (pool, context, connection, soft) = parts();
    lifecycle.spawn_essential("janitor", Janitor::new(pool, context, connection, soft, retention).run());
    let (pool, context, _, soft) = parts();
    lifecycle.spawn_essential("vacuum", vacuum::watch(pool, context, soft));
    let (pool, context, _, soft) = parts();
    lifecycle.spawn_essential("stranded", stranded::watch(pool, context, soft));
}
