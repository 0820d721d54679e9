//! Runs the adapters' suite on the plain driver of each library. The system tests run it on the ORMs, and check batches.

use super::suite::{PG, PSYCOPG, keeps_every_guarantee, started};

#[tokio::test]
async fn node_postgres_on_express_keeps_every_guarantee() {
    let (probe, mut replica) = started(PG).await;
    keeps_every_guarantee(&probe, &mut replica).await;
}

#[tokio::test]
async fn psycopg_without_a_framework_keeps_every_guarantee() {
    let (probe, mut replica) = started(PSYCOPG).await;
    keeps_every_guarantee(&probe, &mut replica).await;
}
