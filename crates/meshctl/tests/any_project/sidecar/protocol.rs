//! Tests what the sidecar posts, and what it makes of each answer.

use std::sync::atomic::Ordering;

use serde_json::Value;
use testkit::{install, wait};

use super::scripted::Scripted;
use super::{PATIENCE, until};
use crate::travel::run;

const NOTES: &str = "select string_agg(key || n, ' ' order by key, position) from note";
const DEAD_LETTERS: &str = "select string_agg(concat_ws(' ', partition_key, reason, attempts), ', ' order by partition_key, id) from mesh.dead_letter";
/// Counts the subscriber's events that have inherited the context, one hop from their cause.
const TAKEN: &str = r#"select count(*) from mesh.outbox_sent
                       where headers::jsonb @> '[["ce-type", "notes.note_taken.v1"], ["ce-ctxtenant", "acme"], ["mesh-hops", "1"]]'"#;

const PYTHON_SDK: &str = "cloudevents==2.2.0\ndeprecation==2.1.0\npackaging==26.4\npython-dateutil==4.0.0\n";
const READ_IN_PYTHON: &str = r#"
import json, sys
from cloudevents.core.bindings import http
event = http.from_http_event(http.HTTPMessage(json.loads(sys.argv[1]), sys.argv[2].encode()))
print(event.get_type(), event.get_subject(), event.get_extension("ctxtenant"), event.get_data()["n"])"#;
const READ_IN_NODE: &str = r#"
const [headers, body] = [JSON.parse(process.argv[1]), process.argv[2]];
new (require("standardwebhooks").Webhook)(process.env.MESH_WEBHOOK_SECRET).verify(body, headers);
const event = require("cloudevents").HTTP.toEvent({ headers, body });
event.validate();
console.log([event.type, event.subject, event.ctxtenant, event.data.n].join(" "));"#;

async fn assert_details(world: &Scripted, details: &[(&str, &str)]) {
    for (key, expected) in details {
        let detail =
            sqlx::query_scalar("select detail from mesh.dead_letter where partition_key = $1 and state = 'dead'");
        let detail: String = detail.bind(key).fetch_one(&world.pool).await.unwrap();
        assert!(detail.contains(expected), "{key}: {detail}");
    }
}

async fn fix_and_redrive(world: &Scripted) {
    world.program.is_fixed.store(true, Ordering::SeqCst);
    world.project.expect(0, "dead redrive --service notes --yes --because fixed").await;
    until(&world.pool, DEAD_LETTERS, "").await;
}

#[tokio::test]
async fn the_status_and_the_claim_decide_and_a_program_that_is_down_uses_no_attempts() {
    let mut world = Scripted::new("attempts = 2").await;
    let sidecar = world.sidecar();
    world.publish(&["fine"]).await;
    let paused =
        || async { sidecar.log_tail(50).contains("the program does not listen").then_some(()).ok_or("not paused") };
    wait::until("a failed probe", PATIENCE, paused).await.unwrap();
    world.listen();
    until(&world.pool, NOTES, "fine1").await;
    the_official_libraries_read_the_first_request(&world).await;

    world.publish(&["busy", "busy", "committed", "failing", "rejected", "rejected", "unclaimed", "undeclared"]).await;
    until(&world.pool, NOTES, "busy1 busy2 committed3 fine1").await;
    until(&world.pool, "select max(attempt) from note", 1).await;
    let dead = "failing attempts_exhausted 2, rejected rejected 1, rejected behind 0, unclaimed attempts_exhausted 2, undeclared attempts_exhausted 2";
    until(&world.pool, DEAD_LETTERS, dead).await;
    assert_eq!(["busy", "committed", "failing", "rejected"].map(|key| world.program.requests_for(key)), [4, 1, 2, 1]);
    let details = [
        ("rejected", "no such note"),
        ("unclaimed", "without a committed `mesh.claim`"),
        ("undeclared", "not in `publishes`"),
    ];
    assert_details(&world, &details).await;
    let stuck = world.project.expect(1, "flows stuck").await.out;
    assert!(stuck.contains("take-note") && stuck.contains("no such note"), "{stuck}");

    fix_and_redrive(&world).await;
    until(&world.pool, NOTES, "busy1 busy2 committed3 failing4 fine1 rejected5 rejected6 unclaimed7 undeclared8").await;
    until(&world.pool, TAKEN, 9).await;
    let requests = world.program.requests.lock().unwrap().clone();
    for (.., body) in requests {
        let claim = sqlx::query_scalar::<_, bool>("select mesh.claim($1::jsonb ->> 'delivery')").bind(&body);
        assert!(!claim.fetch_one(&world.pool).await.unwrap(), "a late copy of a request got its claim: {body}");
    }
}

async fn the_official_libraries_read_the_first_request(world: &Scripted) {
    let (_, headers, body) = world.program.requests.lock().unwrap()[0].clone();
    let headers: Value = headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
    let sdk = install::python_packages(PYTHON_SDK).await.unwrap();
    for (program, flag, script) in [("node", "-e", READ_IN_NODE), ("python3", "-c", READ_IN_PYTHON)] {
        let mut command = world.project.command(program);
        command.args([flag, script, &headers.to_string(), &body]).env("PYTHONPATH", &sdk);
        let ran = run(command).await;
        assert_eq!(ran.out, "notes.note_requested.v1 fine acme 1\n", "{}", ran.err);
    }
}

#[tokio::test]
async fn a_slow_huge_or_malformed_reply_costs_only_its_delivery() {
    let mut world = Scripted::new("mode = 'reply'\nattempts = 1\ntimeout = '5s'").await;
    world.listen();
    let _sidecar = world.sidecar();
    world.publish(&["slow", "huge", "malformed", "moved", "null", "undeclared", "fine"]).await;
    until(&world.pool, "select count(*) from mesh.dead_letter", 6).await;
    let details = [
        ("slow", "took longer than 5s"),
        ("huge", "more than 1048576 bytes"),
        ("malformed", "at line 1 column 1"),
        ("moved", "redirects are not followed"),
        ("null", "event 1 of the reply: null at byte 7"),
        ("undeclared", "event 2 of the reply: `notes.note_lost.v1` is not in"),
    ];
    assert_details(&world, &details).await;
    until(&world.pool, TAKEN, 2).await;

    fix_and_redrive(&world).await;
    until(&world.pool, TAKEN, 2 * 7).await;
    until(&world.pool, "select version from mesh.key_version where partition_key = 'all'", 7).await;
    let requests = world.program.requests.lock().unwrap();
    assert!(requests.iter().all(|(uri, ..)| uri == "/events/take-note"));
    let ids: std::collections::HashSet<_> = requests.iter().map(|(_, headers, _)| &headers["webhook-id"]).collect();
    assert_eq!((requests.len(), ids.len()), (7 + 6, 7), "a redrive keeps the idempotency key");
}

#[tokio::test]
async fn the_events_of_a_key_are_committed_in_order_across_replicas_and_retries() {
    let mut world = Scripted::new("").await;
    world.listen();
    let _sidecars = [world.sidecar(), world.sidecar()];
    world.publish(&["flaky-a", "flaky-b", "flaky-c", "flaky-d"].repeat(15)).await;
    until(&world.pool, "select (count(*), count(*) filter (where attempt > 1) >= 20) from note", "(60,t)").await;
    let overtaken = "select count(*) from note a join note b using (key) where a.n <= b.n and a.position > b.position";
    until(&world.pool, overtaken, 0).await;
}

/// The backlog is longer than the acknowledgement window, and would take twenty minutes at its rate.
#[tokio::test]
async fn a_tenant_over_its_rate_holds_up_no_other() {
    let mut world = Scripted::new("fair_among = 'tenant'\nrate_for_each = '1/s'").await;
    world.listen();
    let _sidecar = world.sidecar();
    let keys: Vec<String> = (0..1_200).map(|n| format!("noisy-{n}")).collect();
    world.publish(&Vec::from_iter(keys.iter().map(String::as_str))).await;
    until(&world.pool, "select count(*) from mesh.outbox where partition_key like 'noisy%'", 0).await;
    world.publish_for("calm", &["calm", "calm"]).await;
    until(&world.pool, "select count(*) from note where key = 'calm'", 2).await;
    until(&world.pool, "select count(*) between 1 and 120 from note where key <> 'calm'", true).await;
}
