//! Replays and explores flows of the probe, on its right code and with the two bugs that `PROBE_BUG` switches on.

use std::os::unix::fs::PermissionsExt;

use rig::execute;
use serde_json::json;

use super::acts;
use crate::suite::probe::{Probe, Replica};
use crate::suite::{DJANGO, DRIZZLE, SQLALCHEMY, loans, orders};

/// Captures flows once all their events are in the stream, and checks that the unchanged code repeats them and ends well in every
/// order. Returns the requests that did not run.
async fn capture(probe: &Probe, keys: &str) -> Vec<String> {
    probe.until("select count(*) from mesh.outbox", 0).await;
    probe.project.expect(0, &format!("capture {keys} --output flow.jsonl")).await;
    assert_eq!(std::fs::metadata(probe.project.path("flow.jsonl")).unwrap().permissions().mode() & 0o077, 0);
    let replayed = probe.project.expect(0, "replay flow.jsonl").await.out;
    assert!(replayed.contains("flow.jsonl: the same"), "{replayed}");
    // The probe declares no flows, so some checks are skipped.
    probe.project.write("explore.json", r#"{"thorough": false}"#);
    let explored = probe.project.expect(0, "explore flow.jsonl").await.out;
    assert_eq!(explored.matches("which is all; failed: 0;").count(), keys.split(' ').count(), "{explored}");
    assert!(!explored.contains("left out"), "{explored}");
    probe.project.replace("mesh.toml", "PROBE_ADAPTER", r#"PROBE_BUG = "1", PROBE_ADAPTER"#);
    explored.lines().filter_map(|line| Some(line.trim().split_once(" did not run")?.0.to_owned())).collect()
}

/// A flow with a call that records its result and starts a flow, steps that run SQL, and a request that continues it.
async fn grant_loan(probe: &Probe, replica: &Replica) {
    loans::ask(replica, "loan", "insured").await;
    loans::until_offered(probe, "loan").await;
    loans::sign(probe, replica, "loan", "loan").await;
}

/// The subscriber rejects a hold without the request's row, so the replay has run the request.
#[tokio::test]
async fn a_request_with_a_row_and_a_deadline_replays_and_explore_finds_a_bug_in_the_deadline() {
    let probe = Probe::new(SQLALCHEMY, &[]).await;
    let replica = probe.start().await;
    replica.expect(202, "/holds", &[], json!({ "id": "seat" })).await;
    probe.until_stored("seat", "confirmed hold | seat_held hold_confirmed").await;
    assert_eq!(probe.value("select count(*) from mesh.scheduled").await, "0");
    // With the setting of a new project, the deadline cannot overtake the hold.
    probe.project.replace("nats/consumers/probe.json", "across_subscribers", "within_subscriber");
    grant_loan(&probe, &replica).await;
    assert_eq!(capture(&probe, "seat loan").await, [""; 0]);

    // The bug confirms a hold that has expired, which the captured order does not show.
    let explored = probe.project.expect(1, "explore flow.jsonl").await.out;
    let position = |text| explored.find(text).unwrap_or_else(|| panic!("no `{text}` in {explored}"));
    assert!(position("publishes HoldReleased") < position("publishes HoldConfirmed"), "{explored}");
}

/// The route refuses a hold without its caller, or without the desk's row.
#[tokio::test]
async fn a_saga_and_a_route_of_express_replay_and_a_change_in_a_step_shows() {
    let probe = Probe::new(DRIZZLE, &["PROBE_ROUTES"]).await;
    let replica = probe.start().await;
    acts::repair_orders(&probe, &replica).await;
    grant_loan(&probe, &replica).await;
    execute(&probe.pool, "insert into probe_row values (1000, 'desk', 'a/1', '')").await;
    let hold = json!({ "id": "seat", "guest": "Ann Smith" });
    replica.expect(202, "/desks/a%2F1/holds", &[("authorization", "Bearer hunter2")], hold).await;
    probe.until_stored("seat", "confirmed hold | seat_held hold_confirmed").await;
    assert_eq!(capture(&probe, "fired edited first loan seat").await, [""; 0]);
    let file = probe.project.read("flow.jsonl");
    assert!(file.contains(r#""guest":"#) && !file.contains("Ann Smith") && !file.contains("hunter2"), "{file}");
    assert_eq!(file.matches(r#""mesh.who":"ann""#).count(), 4, "{file}");
    assert!(!file.contains(&orders::phone("edited")), "{file}");
    acts::records_are_erased_with_their_flow(&probe).await;

    // The bug forgets to undo a part.
    let replayed = probe.project.expect(1, "replay flow.jsonl").await.out;
    assert!(replayed.contains("probe.part_undone.v1"), "{replayed}");
    let explored = probe.project.expect(1, "explore flow.jsonl").await.out;
    assert!(explored.contains("probe owes PartUndone"), "{explored}");
}

/// Posts a form to the view of `views.py` as a browser would, and returns the status.
async fn file_claim(replica: &Replica, session: &str, (name, value): (&str, &str), csrf_token: &str) -> u16 {
    let url = format!("http://{}/regions/n%C3%B6rd/claims/?via=web+form", replica.address());
    let request = replica.tap.http.post(url).header(name, value);
    let request = request.header("cookie", format!("{session}; csrftoken={}", "c".repeat(32)));
    let form = format!("cents=300&cents=700&phone=%2B49+170+555&code=s3cr3t&csrfmiddlewaretoken={csrf_token}");
    let sent = request.header("content-type", "application/x-www-form-urlencoded").body(form).send();
    sent.await.unwrap().status().as_u16()
}

#[tokio::test]
async fn a_view_of_django_replays_past_its_login_with_its_serial_key_and_only_in_the_sandbox() {
    let probe = Probe::of_command(DJANGO, &["python3", "tests/probe/views.py"], &[]).await;
    let replica = probe.start().await;
    let rows = "insert into probe_rate values ('nörd', 80, 'Bob Jones'), ('west', 10, 'Eve Other');
                select setval('probe_claim_id_seq', 4710)";
    execute(&probe.pool, rows).await;
    let login = replica.tap.http.get(format!("http://{}/login/", replica.address())).send().await.unwrap();
    let mut cookies = login.headers().get_all("set-cookie").iter().filter_map(|it| it.to_str().ok()?.split(';').next());
    let session = cookies.find(|it| it.starts_with("sessionid=")).unwrap();

    let rerun = json!({ "publisher": "file-claim", "rerun": uuid::Uuid::max(), "context": {}, "caller": "42" });
    assert_eq!(file_claim(&replica, "", ("mesh-rerun", &rerun.to_string()), "").await, 403);
    // The client follows the redirect to a page that the probe lacks.
    assert_eq!(file_claim(&replica, session, ("x-tenant", "acme"), &"c".repeat(32)).await, 404);
    probe.until("select count(*) from mesh.outbox_sent where partition_key = '4711'", 2).await;
    let record = probe.value("select request from mesh.request").await;
    assert!(record.contains("+49 170 555") && !record.contains("s3cr3t") && !record.contains("cccc"), "{record}");

    let stored_earlier =
        r#"update mesh.request set request = replace(request, '"phone"', '"password":"hunter2","phone"')"#;
    execute(&probe.pool, stored_earlier).await;
    assert_eq!(capture(&probe, "4711").await, ["probe/audit"]);
    let file = probe.project.read("flow.jsonl");
    assert!(file.contains("800 web form 42 acme "), "{file}");
    for absent in ["170 555", "Bob Jones", "west", "hunter2"] {
        assert!(!file.contains(absent), "{absent}: {file}");
    }
}
