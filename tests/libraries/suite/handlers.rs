//! The checks of what a handler may do with its transaction, which every adapter has to pass.

use rig::execute;

use super::probe::{Probe, Replica};
use super::requests::{DONE_ONCE, work};

async fn until_dead(probe: &Probe, key: &str, expected: &str) {
    let letter = format!("select (state, reason, attempts) from mesh.dead_letter where partition_key = '{key}'");
    probe.until(&letter, expected).await;
    probe.assert_stored(key, "request | work_requested").await;
}

/// The handler leaves a branch behind, and fails. A later request lets that branch write.
pub(super) async fn a_branch_cannot_write_after_its_handler(probe: &Probe, replica: &Replica) {
    replica.expect(202, "/work", &[], work("branch", "branch")).await;
    until_dead(probe, "branch", "(dead,rejected,1)").await;
    replica.expect(409, "/work", &[], work("resume", "resume")).await;
    probe.assert_stored("branch", "request | work_requested").await;
}

/// The driver reports the query's mistake as it would a broken connection.
pub(super) async fn a_wrong_query_becomes_a_dead_letter(probe: &Probe, replica: &Replica) {
    replica.expect(202, "/work", &[], work("misquery", "misquery")).await;
    until_dead(probe, "misquery", "(dead,attempts_exhausted,2)").await;
}

/// The handler's own write makes the state, which no other connection can see yet.
pub(super) async fn a_saga_is_read_in_the_transaction(probe: &Probe, replica: &Replica) {
    for statement in [
        r#"create function begin_order() returns trigger language plpgsql as $$
           begin
               insert into mesh.saga_state (saga, key, state) values ('order', new.key, '{"phone": "uncommitted"}');
               return new;
           end $$"#,
        "create trigger begin_order before insert on probe_row
         for each row when (new.kind = 'work' and new.key = 'saga') execute function begin_order()",
    ] {
        execute(&probe.pool, statement).await;
    }
    replica.expect(202, "/work", &[], work("saga", "saga")).await;
    probe.until("select note from probe_row where kind = 'phone'", "uncommitted").await;
}

/// The handler writes a row and publishes in each place.
pub(super) async fn an_event_is_dropped_with_its_savepoint(probe: &Probe, replica: &Replica) {
    replica.expect(202, "/work", &[], work("savepoint", "savepoint")).await;
    probe.until_stored("savepoint", DONE_ONCE).await;
    for (place, expected) in
        [("released", "work | work_done"), ("rolled-back", "|"), ("nested", "|"), ("after", "work | work_done")]
    {
        probe.assert_stored(&format!("savepoint-{place}"), expected).await;
    }
}
