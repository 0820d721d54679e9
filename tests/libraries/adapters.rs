//! Runs the adapters' suite on the plain driver of each library. The system tests run it on the ORMs, and check batches and outages.

use crate::suite::probe::Probe;
use crate::suite::{self, Adapter, PG, PSYCOPG, deliveries};

async fn keeps_every_guarantee(adapter: Adapter) {
    let probe = Probe::new(adapter, &[]).await;
    let mut replica = probe.start().await;
    deliveries::prepare(&probe).await;
    suite::keeps_every_guarantee(&probe, &replica).await;
    suite::has_every_feature(&probe, &replica).await;
    suite::survives_kills(&probe, &mut replica).await;
}

#[tokio::test]
async fn node_postgres_on_express_keeps_every_guarantee() {
    keeps_every_guarantee(PG).await;
}

#[tokio::test]
async fn psycopg_without_a_framework_keeps_every_guarantee() {
    keeps_every_guarantee(PSYCOPG).await;
}
