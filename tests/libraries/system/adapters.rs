//! Runs the adapters' suite on the ORMs, and puts the plain drivers through batches and outages.

use crate::outages;
use crate::suite::bursts;
use crate::suite::probe::{Probe, Replica};
use crate::suite::{self, Adapter, DJANGO, DRIZZLE, PG, PRISMA, PSYCOPG, SQLALCHEMY, TYPEORM, deliveries};

/// The library's own tests show for each ORM that steps and requests share transactions, and that a schema which is not plain ends that.
async fn keeps_every_guarantee(adapter: Adapter) -> (Probe, Replica) {
    let (probe, mut replica) = suite::outages::started_without_a_database(adapter).await;
    // Batches come first: a sidecar that has seen slow deliveries, as the other checks cause, is slow to try one.
    deliveries::a_bad_delivery_does_not_fail_its_batch(&probe, &replica).await;
    deliveries::prepare(&probe).await;
    suite::keeps_every_guarantee(&probe, &replica).await;
    suite::survives_kills(&probe, &mut replica).await;
    suite::outages::short_ones_use_no_attempt(&probe, &replica).await;
    (probe, replica)
}

/// In Python, each adapter finds the server's errors in its own way. In TypeScript, they are read from the connection, below every ORM.
async fn keeps_every_guarantee_in_python(adapter: Adapter) {
    let (probe, replica) = keeps_every_guarantee(adapter).await;
    suite::outages::reported_ones_use_no_attempt(&probe, &replica).await;
}

#[tokio::test]
async fn prisma_on_fastify_keeps_every_guarantee() {
    keeps_every_guarantee(PRISMA).await;
}

#[tokio::test]
async fn drizzle_on_express_keeps_every_guarantee() {
    keeps_every_guarantee(DRIZZLE).await;
}

#[tokio::test]
async fn typeorm_on_express_keeps_every_guarantee() {
    keeps_every_guarantee(TYPEORM).await;
}

#[tokio::test]
async fn sqlalchemy_on_fastapi_keeps_every_guarantee() {
    keeps_every_guarantee_in_python(SQLALCHEMY).await;
}

#[tokio::test]
async fn django_keeps_every_guarantee() {
    keeps_every_guarantee_in_python(DJANGO).await;
}

/// The quick tests have run the other checks on the plain drivers.
async fn survives_every_outage(adapter: Adapter) {
    let (probe, replica) = suite::outages::started_without_a_database(adapter).await;
    deliveries::a_bad_delivery_does_not_fail_its_batch(&probe, &replica).await;
    deliveries::an_early_failure_leaves_its_batch(&probe, &replica).await;
    bursts::a_handler_without_a_batch_has_its_own_transaction(&probe, &replica, "opted-out").await;
    deliveries::a_schema_that_is_not_plain_ends_batches(&probe, &replica).await;
    deliveries::prepare(&probe).await;
    deliveries::slow_keys_leave_connections_and_doctor_names_them(&probe, &replica).await;
    suite::outages::short_ones_use_no_attempt(&probe, &replica).await;
    suite::outages::reported_ones_use_no_attempt(&probe, &replica).await;
    outages::a_standby_is_waited_for(&probe, &replica).await;
    outages::long_ones_fail_no_attempt(&probe, &replica).await;
}

#[tokio::test]
async fn node_postgres_survives_a_bad_batch_and_every_outage() {
    survives_every_outage(PG).await;
}

#[tokio::test]
async fn psycopg_survives_a_bad_batch_and_every_outage() {
    survives_every_outage(PSYCOPG).await;
}
