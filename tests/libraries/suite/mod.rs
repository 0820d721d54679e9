//! The checks that every adapter of the libraries has to pass, on the service `probe` that each library has in `tests/probe`.

pub(crate) mod acts;
pub(crate) mod bursts;
pub(crate) mod deliveries;
pub(crate) mod explored;
mod handlers;
pub(crate) mod language;
pub(crate) mod loans;
pub(crate) mod orders;
pub(crate) mod outages;
pub(crate) mod probe;
pub(crate) mod repairs;
pub(crate) mod requests;
mod tap;

use language::Language::{self, Python, TypeScript};
use probe::{Probe, Replica};

/// An ORM or a driver, with the web framework that the probe pairs it with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Adapter(Language, &'static str);

pub(crate) const PG: Adapter = Adapter(TypeScript, "pg");
pub(crate) const PRISMA: Adapter = Adapter(TypeScript, "prisma");
pub(crate) const DRIZZLE: Adapter = Adapter(TypeScript, "drizzle");
pub(crate) const TYPEORM: Adapter = Adapter(TypeScript, "typeorm");
pub(crate) const PSYCOPG: Adapter = Adapter(Python, "psycopg");
pub(crate) const SQLALCHEMY: Adapter = Adapter(Python, "sqlalchemy");
pub(crate) const DJANGO: Adapter = Adapter(Python, "django");

/// The checks of a library's own logic, whose transactions are those that every adapter is checked with. They run once for each language.
pub(crate) async fn has_every_feature(probe: &Probe, replica: &Replica) {
    requests::a_wait_that_runs_out_gets_the_usual_reply(probe, replica).await;
    loans::a_result_or_a_step_commits_with_its_rows_or_not_at_all(probe, replica).await;
    loans::a_call_that_gave_up_is_not_made_by_a_redrive(probe, replica).await;
    repairs::both_versions_are_read_and_rebuilt(probe, replica).await;
    acts::an_offered_event_is_checked_and_dual_published(probe).await;
    acts::a_correction_is_checked_and_the_next_step_finds_it(probe, replica).await;
}

/// The checks in which the adapter or the web framework takes part, but for kills, outages and batches.
pub(crate) async fn keeps_every_guarantee(probe: &Probe, replica: &Replica) {
    requests::the_outcome_has_the_trace_and_the_context_of_its_request(replica).await;
    requests::a_failed_request_leaves_nothing(probe, replica).await;
    requests::one_idempotency_key_has_one_effect(probe, replica).await;
    requests::a_key_belongs_to_its_caller_and_no_secret_is_stored(probe, replica).await;
    deliveries::a_duplicate_has_no_effect(probe, replica).await;
    deliveries::a_failure_after_a_write_leaves_nothing(probe, replica).await;
    deliveries::a_dead_letter_shows_the_stack_of_its_handler(probe).await;
    handlers::a_branch_cannot_write_after_its_handler(probe, replica).await;
    handlers::a_wrong_query_becomes_a_dead_letter(probe, replica).await;
    handlers::a_saga_is_read_in_the_transaction(probe, replica).await;
    handlers::an_event_is_dropped_with_its_savepoint(probe, replica).await;
    requests::a_unique_violation_is_a_lost_race(probe, replica).await;
    orders::a_join_completes(probe, replica).await;
    loans::a_webhook_continues_the_flow_and_finds_its_saga(probe, replica).await;
    deliveries::only_signed_requests_are_served(replica).await;
    repairs::a_rehearsal_commits_nothing_and_a_redrive_once(probe).await;
}

/// These come last, because the sidecar and the test lose their connections too.
pub(crate) async fn survives_kills(probe: &Probe, replica: &mut Replica) {
    deliveries::a_kill_at_any_step_has_one_effect(probe, replica).await;
    deliveries::lost_connections_are_replaced(probe, replica).await;
}
