//! The checks of operations that every adapter has to pass.

use futures_util::future::join_all;
use rig::execute;
use sagamesh::clock::{Clock, System};
use serde_json::{Value, json};

use super::deliveries::Pause;
use super::probe::{Probe, Replica};

/// The rows and events of a key whose request and delivery have each had one effect.
pub(super) const DONE_ONCE: &str = "request work | work_requested work_done";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

pub(super) fn work(id: &str, how: &str) -> Value {
    json!({ "id": id, "how": how })
}

pub(crate) async fn the_outcome_has_the_trace_and_the_context_of_its_request(replica: &Replica) {
    let traceparent = format!("00-{TRACE}-00f067aa0ba902b7-01");
    let headers = [("prefer", "wait=60"), ("x-tenant", "acme"), ("traceparent", &traceparent)];
    let outcome = replica.expect(200, "/work", &headers, work("first", "ok")).await;
    assert_eq!(outcome.body, json!({ "id": "first", "note": format!("acme|{TRACE}") }));
    assert_eq!(outcome.header("preference-applied"), "wait=60");
}

pub(super) async fn a_failed_request_leaves_nothing(probe: &Probe, replica: &Replica) {
    for (status, how) in [(409, "refuse"), (500, "crash")] {
        let problem = replica.expect(status, "/work", &[], work(how, how)).await;
        assert!(problem.header("content-type").starts_with("application/problem+json"), "{problem:?}");
        probe.assert_stored(how, "|").await;
    }
    let problem = replica.expect(422, "/work", &[], json!({ "id": "unfit", "how": 7 })).await;
    assert!(problem.body.to_string().contains("how"), "{problem:?}");
    probe.assert_stored("unfit", "|").await;

    // A key is not used up by a request that has crashed.
    let key = [("idempotency-key", "after-a-crash")];
    replica.expect(500, "/work", &key, work("retried", "crash")).await;
    replica.expect(202, "/work", &key, work("retried", "ok")).await;
    probe.until_stored("retried", DONE_ONCE).await;
}

/// A random UUID, so that a repeated request gets its reply.
const ONCE: &str = "8e03978e-40d5-43dd-bc93-6894a57f9324";

pub(crate) async fn one_idempotency_key_has_one_effect(probe: &Probe, replica: &Replica) {
    let key = ("idempotency-key", ONCE);
    let body = || work("once", "ok");
    let headers = [key];
    let racing = join_all((0..4).map(|_| replica.try_post("/work", &headers, body()))).await;
    let repeated = replica.expect(202, "/work", &headers, body()).await;
    assert!(repeated.body["ticket"].is_string() && repeated.header("idempotency-replayed") == "true", "{repeated:?}");
    let mut executed = 0;
    // 409 answers a request while another with its key is running.
    for answer in racing.into_iter().map(Result::unwrap).filter(|answer| answer.status != 409) {
        assert_eq!((answer.status, &answer.body), (202, &repeated.body));
        executed += u8::from(answer.header("idempotency-replayed").is_empty());
    }
    assert_eq!(executed, 1);

    replica.expect(422, "/work", &headers, work("other", "ok")).await;
    let outcome = replica.expect(200, "/work", &[key, ("prefer", "wait=60")], body()).await;
    assert_eq!(outcome.body["id"], "once");
    probe.assert_stored("once", DONE_ONCE).await;
    probe.assert_stored("other", "|").await;
}

/// Follows [`one_idempotency_key_has_one_effect`], whose key it uses.
pub(super) async fn a_key_belongs_to_its_caller_and_no_secret_is_stored(probe: &Probe, replica: &Replica) {
    let key = ("idempotency-key", ONCE);
    let changed = [key, ("authorization", "Bearer renewed"), ("cookie", "analytics=2"), ("x-tenant", "other")];
    let repeated = replica.expect(202, "/work", &changed, work("once", "ok")).await;
    assert_eq!(repeated.header("idempotency-replayed"), "true");
    replica.expect(422, "/work?draft=1", &[key], work("once", "ok")).await;
    probe.assert_stored("once", DONE_ONCE).await;

    let guessable = [("idempotency-key", "invoices-2027-01")];
    replica.expect(202, "/work", &guessable, work("guessable", "ok")).await;
    let withheld = replica.expect(409, "/work", &guessable, work("guessable", "ok")).await;
    assert_eq!(withheld.body["type"], "urn:mesh:problem:reply-withheld");
    probe.until_stored("guessable", DONE_ONCE).await;

    let key = System.draw_id().to_string();
    let with_secret = |password| json!({ "id": "with-secret", "how": "ok", "password": password });
    for (status, password) in [(202, "hush"), (202, "hush"), (422, "hush!")] {
        replica.expect(status, "/work", &[("idempotency-key", &key)], with_secret(password)).await;
    }
    probe.until_stored("with-secret", DONE_ONCE).await;
    assert_eq!(probe.value("select count(*) from mesh.request where request ~ 'hush'").await, "0");
}

/// As in Rust, an operation runs three times before its client gets a conflict.
pub(super) async fn a_unique_violation_is_a_lost_race(probe: &Probe, replica: &Replica) {
    for statement in [
        "create sequence run",
        "create function collide() returns trigger language plpgsql as $$
         begin
             if nextval('run') <= 5 then raise unique_violation; end if;
             return new;
         end $$",
        "create trigger collide before insert on probe_row
         for each row when (new.kind = 'request' and new.key = 'unique') execute function collide()",
    ] {
        execute(&probe.pool, statement).await;
    }
    for (status, runs, stored) in [(409, "3", "|"), (202, "6", DONE_ONCE)] {
        replica.expect(status, "/work", &[], work("unique", "ok")).await;
        assert_eq!(probe.value("select last_value from run").await, runs);
        probe.until_stored("unique", stored).await;
    }
}

pub(super) async fn a_wait_that_runs_out_gets_the_usual_reply(probe: &Probe, replica: &Replica) {
    let pause = Pause::begin(probe).await;
    let reply = replica.expect(202, "/work", &[("prefer", "wait=1")], work("slow@write", "ok")).await;
    assert_eq!((&reply.body["id"], reply.header("preference-applied")), (&json!("slow@write"), ""));
    pause.end().await;
    probe.until_stored("slow@write", DONE_ONCE).await;
}
