//! Tests the libraries for TypeScript and Python on real servers, through the service `probe` that each has in `tests/probe`.
//!
//! One set of checks runs against every adapter. What no adapter takes part in runs once, in one of the languages.

mod deliveries;
mod generated;
mod joins;
mod packages;
mod probe;
mod repairs;
mod replays;
mod requests;
mod sagas;
mod tap;

use packages::Language::{self, Python, TypeScript};
use probe::Probe;

/// An ORM or a driver, with the web framework that the probe pairs it with.
#[derive(Debug, Clone, Copy)]
struct Adapter(Language, &'static str);

const PG: Adapter = Adapter(TypeScript, "pg");
const PRISMA: Adapter = Adapter(TypeScript, "prisma");
const DRIZZLE: Adapter = Adapter(TypeScript, "drizzle");
const PSYCOPG: Adapter = Adapter(Python, "psycopg");
const SQLALCHEMY: Adapter = Adapter(Python, "sqlalchemy");
const DJANGO: Adapter = Adapter(Python, "django");

async fn keeps_every_guarantee(adapter: Adapter) {
    let probe = Probe::new(adapter, &[]).await;
    let mut replica = probe.start().await;
    deliveries::prepare(&probe).await;
    requests::the_outcome_has_the_trace_and_the_context_of_its_request(&replica).await;
    requests::a_failed_request_leaves_nothing(&probe, &replica).await;
    requests::one_idempotency_key_has_one_effect(&probe, &replica).await;
    requests::a_wait_that_runs_out_gets_the_usual_reply(&probe, &replica).await;
    deliveries::a_duplicate_has_no_effect(&probe, &replica).await;
    deliveries::a_failure_after_a_write_leaves_nothing(&probe, &replica).await;
    deliveries::a_bad_delivery_does_not_fail_its_batch(&probe, &replica).await;
    sagas::a_join_completes(&probe, &replica).await;
    deliveries::only_signed_requests_are_served(&replica).await;
    repairs::a_rehearsal_commits_nothing_and_a_redrive_once(&probe).await;
    repairs::both_versions_are_read_and_rebuilt(&probe, &replica).await;
    deliveries::a_kill_at_any_step_has_one_effect(&probe, &mut replica).await;
    deliveries::lost_connections_are_replaced(&probe, &replica).await;
}

#[tokio::test]
async fn node_postgres_on_express_keeps_every_guarantee() {
    keeps_every_guarantee(PG).await;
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
async fn psycopg_without_a_framework_keeps_every_guarantee() {
    keeps_every_guarantee(PSYCOPG).await;
}

#[tokio::test]
async fn sqlalchemy_on_fastapi_keeps_every_guarantee() {
    keeps_every_guarantee(SQLALCHEMY).await;
}

#[tokio::test]
async fn django_keeps_every_guarantee() {
    keeps_every_guarantee(DJANGO).await;
}
