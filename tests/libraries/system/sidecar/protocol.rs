//! Tests what the sidecar posts, and what it makes of each answer.

use std::sync::atomic::Ordering;

use rig::{PATIENCE, run, until};
use sagamesh_testkit::{ChildProcess, install, wait};
use serde_json::Value;
use sqlx::AssertSqlSafe;

use super::scripted::Scripted;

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

/// Waits until the sidecar's own HTTP interface answers with this text.
async fn until_served(sidecar: &ChildProcess, path: &str, expected: &str) {
    let served = wait::until(expected, PATIENCE, || async {
        let log = sidecar.log_tail(10_000);
        let started = log.lines().find(|line| line.contains("starting")).ok_or("not started")?;
        let port: String =
            started.split("127.0.0.1:").nth(1).unwrap().chars().take_while(char::is_ascii_digit).collect();
        let request = rig::http::client().get(format!("http://127.0.0.1:{port}{path}"));
        let response = request.send().await.unwrap();
        let answer = format!("{} {}", response.status(), response.text().await.unwrap());
        if answer.contains(expected) { Ok(()) } else { Err(answer) }
    });
    served.await.unwrap();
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
    let paused = || async { sidecar.log_tail(50).contains("deliveries paused").then_some(()).ok_or("not paused") };
    wait::until("a failed probe", PATIENCE, paused).await.unwrap();
    for expected in ["503 Service Unavailable", "the program does not listen"] {
        until_served(&sidecar, "/readyz", expected).await;
    }
    world.listen();
    until_served(&sidecar, "/readyz", "200 OK").await;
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
    let (code, stuck) = world.project.until_printed("flows stuck", "no such note").await;
    assert!(code == 1 && stuck.contains("take-note"), "{code}: {stuck}");

    fix_and_redrive(&world).await;
    until(&world.pool, NOTES, "busy1 busy2 committed3 failing4 fine1 rejected5 rejected6 unclaimed7 undeclared8").await;
    until(&world.pool, TAKEN, 9).await;
    let requests = world.program.requests.lock().unwrap().clone();
    for (.., body) in requests {
        let claim = sqlx::query_scalar::<_, bool>("select mesh.claim($1::jsonb ->> 'delivery')").bind(&body);
        assert!(!claim.fetch_one(&world.pool).await.unwrap(), "a late copy of a request got its claim: {body}");
    }
    world.program.is_fixed.store(false, Ordering::SeqCst);
    a_closed_connection_costs_only_a_poison_event_its_attempts(&world).await;
    a_failure_after_a_committed_claim_is_reported(&world, &sidecar).await;
    a_failure_after_a_claim_in_autocommit_is_a_dead_letter(&world).await;
    events_in_the_answer_to_a_claim_are_a_dead_letter_whose_work_is_not_repeated(&world).await;
    sql_functions_take_the_types_that_publish_casts(&world).await;
    only_dead_letters_are_logged_as_such(&sidecar);
}

async fn a_failure_after_a_claim_in_autocommit_is_a_dead_letter(world: &Scripted) {
    let written = "select string_agg(key, ' ' order by key) from note where n is null";
    let letters = "select string_agg(partition_key, ' ') from mesh.dead_letter where reason = 'claimed_alone'";
    world.publish(&["autocommit", "lucky", "transaction"]).await;
    until(&world.pool, "select count(*) from mesh.inbox where failed_after_claim", 3).await;
    until(&world.pool, written, "lucky transaction").await;
    until(&world.pool, letters, "autocommit").await;
    world.project.expect(0, "dead redrive --service notes --reason claimed_alone --yes --because checked").await;
    until(&world.pool, written, "autocommit lucky transaction").await;
    until(&world.pool, "select count(*) from mesh.inbox where is_claimed_alone", 0).await;
}

async fn events_in_the_answer_to_a_claim_are_a_dead_letter_whose_work_is_not_repeated(world: &Scripted) {
    let letters = "select count(*) from mesh.dead_letter where reason = 'events_in_reply'";
    world.publish(&["replying"]).await;
    until(&world.pool, letters, 1).await;
    assert_details(world, &[("replying", "not published (notes.note_taken.v1)")]).await;
    world.project.expect(0, "dead redrive --service notes --reason events_in_reply --yes --because published").await;
    until(&world.pool, letters, 0).await;
    until(&world.pool, "select count(*) from note where key = 'replying'", 1).await;
    assert_eq!(world.program.requests_for("replying"), 1);
}

/// The second event of `rejected` was parked behind the first, and `busy` for its retries.
fn only_dead_letters_are_logged_as_such(sidecar: &ChildProcess) {
    let log = sidecar.log_tail(10_000);
    let errors = Vec::from_iter(log.lines().filter(|line| line.contains("the delivery was dead-lettered")));
    assert_eq!(errors.len(), 8, "{errors:#?}");
}

async fn sql_functions_take_the_types_that_publish_casts(world: &Scripted) {
    let mut tx = world.pool.begin().await.unwrap();
    let uuid = "00000000-0000-0000-0000-0000000000ab";
    for (value, cast) in [("1", ""), ("2", "::varchar"), ("3", "::smallint"), ("4", "::bigint"), (uuid, "::uuid")] {
        let calls = format!(
            "select mesh.set_context('tenant', '{value}'{cast}),
                    mesh.schedule('notes.note_requested.v1', '{value}'{cast}, jsonb_build_object('key', '{value}'), '1 day',
                                  emitter => 'request-note')"
        );
        sqlx::query(AssertSqlSafe(calls)).execute(&mut *tx).await.unwrap();
        let cancel = format!(
            r#"select mesh.cancel_scheduled('notes.note_requested', '{value}'{cast}) from mesh.scheduled
               where headers[1]::jsonb @> '[["ce-ctxtenant", "{value}"]]'"#
        );
        assert_eq!(sqlx::query_scalar::<_, i32>(AssertSqlSafe(cancel)).fetch_one(&mut *tx).await.unwrap(), 1);
    }
    for argument in ["ticket", "ticket::varchar", "to_json(ticket)", "to_jsonb(ticket)"] {
        let twice = format!(
            "with made as materialized (
                 select json_build_object('occurrence', gen_random_uuid(), 'subscriber', 's', 'timeout_ms', 60000)::text as ticket
             )
             select array[mesh.claim({argument}), mesh.claim({argument})] from made"
        );
        let claims: Vec<bool> = sqlx::query_scalar(AssertSqlSafe(twice)).fetch_one(&mut *tx).await.unwrap();
        assert_eq!(claims, [true, false], "{argument}");
    }
    tx.rollback().await.unwrap();
}

async fn a_closed_connection_costs_only_a_poison_event_its_attempts(world: &Scripted) {
    world.publish(&["closed", "closed", "crashed", "crashed", "poison", "unavailable"]).await;
    let attempts = "select string_agg(key || attempt, ' ' order by key) from note where key in ('closed', 'crashed')";
    until(&world.pool, attempts, "closed1 closed1 crashed1 crashed1").await;
    until(&world.pool, DEAD_LETTERS, "poison attempts_exhausted 2, unavailable attempts_exhausted 2").await;
    assert_eq!(["closed", "crashed", "unavailable"].map(|key| world.program.requests_for(key)), [3, 2, 2]);
}

async fn a_failure_after_a_committed_claim_is_reported(world: &Scripted, sidecar: &ChildProcess) {
    until(&world.pool, "select count(*) from mesh.inbox where failed_after_claim", 2).await;
    until_served(sidecar, "/metrics", "inbox_failed_after_claim_total{subscriber=\"take-note\"} 2").await;
    let log = sidecar.log_tail(10_000);
    assert!(
        log.lines().any(|line| line.contains("WARN") && line.contains("400 Bad Request: the shelf is full")),
        "{log}"
    );
    for (key, is_marked) in [("committed", true), ("crashed", true), ("fine", false)] {
        let shown = world.project.expect(0, &format!("flows show {key}")).await.out;
        assert_eq!(shown.contains("notes/take-note failed on NoteRequested after its claim"), is_marked, "{shown}");
    }
}

async fn the_official_libraries_read_the_first_request(world: &Scripted) {
    let (_, headers, body) = world.program.requests.lock().unwrap()[0].clone();
    let headers: Value = headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
    let event: Value = serde_json::from_str(&body).unwrap();
    assert_eq!(headers["traceparent"].as_str().unwrap(), event["traceparent"]);
    let project = super::with_example_packages().await;
    let sdk = install::python_packages(PYTHON_SDK).await.unwrap();
    for (program, flag, script) in [("node", "-e", READ_IN_NODE), ("python3", "-c", READ_IN_PYTHON)] {
        let mut command = project.command(program);
        command.args([flag, script, &headers.to_string(), &body]).env("PYTHONPATH", &sdk);
        let ran = run(command).await;
        assert_eq!(ran.out, "notes.note_requested.v1 fine acme 1\n", "{}", ran.err);
    }
}

#[tokio::test]
async fn a_slow_huge_or_malformed_reply_costs_only_its_delivery() {
    let mut world = Scripted::new("mode = 'reply'\nattempts = 1\ntimeout = '2s'").await;
    world.listen();
    // Only the reply that never ends meets the short timeout, which a healthy one could trip on a busy machine.
    let impatient = world.sidecar();
    world.publish(&["slow"]).await;
    until(&world.pool, "select count(*) from mesh.dead_letter", 1).await;
    assert!(impatient.shutdown(PATIENCE).await.success());
    world.project.replace("apps/notes/subscribers.toml", "timeout = '2s'", "timeout = '2m'");
    let sidecar = world.sidecar();
    world.publish(&["huge", "malformed", "moved", "null", "undeclared", "gzip", "context", "fine"]).await;
    until(&world.pool, "select count(*) from mesh.dead_letter", 8).await;
    let details = [
        ("gzip", "`Content-Encoding: gzip`"),
        ("context", "`ctxTenant` needs a value, and 1 to 17 lower-case letters"),
        ("slow", "took longer than 2s"),
        ("huge", "more than 1048576 bytes"),
        ("malformed", "at line 1 column 1"),
        ("moved", "redirects are not followed"),
        ("null", "event 1 of the reply: null at byte 7"),
        ("undeclared", "event 2 of the reply: `notes.note_lost.v1` is not in"),
    ];
    assert_details(&world, &details).await;
    until(&world.pool, TAKEN, 2).await;

    fix_and_redrive(&world).await;
    until(&world.pool, TAKEN, 2 * 9).await;
    until(&world.pool, "select version from mesh.key_version where partition_key = 'all'", 9).await;
    let requests = world.program.requests.lock().unwrap().clone();
    assert!(requests.iter().all(|(uri, ..)| uri == "/events/take-note"));
    let ids: std::collections::HashSet<_> = requests.iter().map(|(_, headers, _)| &headers["webhook-id"]).collect();
    assert_eq!((requests.len(), ids.len()), (9 + 8, 9), "a redrive keeps the idempotency key");

    world.program.is_fixed.store(false, Ordering::SeqCst);
    world.publish(&["attributes", "closed", "closed"]).await;
    until(&world.pool, TAKEN, 2 * 9 + 1 + 2 * 2).await;
    let attributed = r#"select string_agg(partition_key || ' ' || convert_from(payload, 'UTF8'), ', ') from mesh.outbox_sent
                        where headers::jsonb @> '[["ce-ctxregion", "eu"]]'"#;
    until(&world.pool, attributed, r#"shelf {"key":"shelf"}"#).await;
    assert!(sidecar.log_tail(10_000).contains("the attribute `priority`"));

    assert!(sidecar.shutdown(PATIENCE).await.success());
    without_publishes_only_a_reply_with_an_event_fails(&world).await;
}

async fn without_publishes_only_a_reply_with_an_event_fails(world: &Scripted) {
    world.project.replace("apps/notes/subscribers.toml", r#"publishes = ["notes.note_taken.v1"]"#, "");
    let _sidecar = world.sidecar();
    let handled: i64 = sqlx::query_scalar("select count(*) from mesh.inbox").fetch_one(&world.pool).await.unwrap();
    world.publish(&["malformed", "foreign", "echo", "forgotten"]).await;
    until(&world.pool, "select count(*) from mesh.inbox", handled + 4).await;
    until(&world.pool, DEAD_LETTERS, "forgotten rejected 1").await;
    assert_details(world, &[("forgotten", "`notes.note_taken.v1` is not in the subscriber's `publishes`")]).await;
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

    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let without_program = world.sidecar_of(closed.local_addr().unwrap(), ([127, 0, 0, 1], 0).into());
    until_served(&without_program, "/readyz", "the program does not listen").await;
    // Three times what a replica needs to join.
    wait::elapse(std::time::Duration::from_secs(4)).await;
    let log = without_program.log_tail(10_000);
    assert!(!log.contains("share of the keys has changed"), "it has taken keys from working replicas:\n{log}");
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
