//! Tests waits, linked flows and operators' acts in the observer, on flows that declare no steps.

use envelope::ids;
use reqwest::Method;
use rig::observer::{Api, OPERATOR_TOKEN, TOKENS, reply};
use rig::playwright;
use serde_json::{Value, json};

use crate::desk::{Desk, GUEST, held, paid};
use crate::fixtures::{Bare, Event, each, meshctl};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flows_without_steps_rest_stall_link_and_are_repaired() {
    let Desk { mesh, service, database: _database } = Desk::start().await;
    let (process, api) = mesh.observe(&TOKENS).await;
    mesh.publish([held("first", 2, Some("second")), held("seatless", 0, None), paid("seatless")]).await;
    a_resting_flow_is_on_time_and_a_stalled_one_is_stuck(&api).await;
    only_an_operator_with_a_reason_may_act(&api).await;
    an_offered_event_is_published_once_and_starts_a_linked_flow(&mesh, &api).await;
    a_linked_flows_timer_is_fired(&api).await;
    a_state_is_corrected_only_as_it_was_shown(&api).await;
    an_operator_acts_in_a_browser(&mesh, &api).await;

    process.kill9().await;
    // That release stored every event under the flow of its header.
    let released = "update observer.event e set flow_id = m.header_flow, other_key = 'second'
             from observer.moved_event m where (e.flow_id, e.stream_sequence) = (m.flow_id, m.stream_sequence);
         drop table observer.link, observer.moved_event;
         alter table observer.event drop cause_flow; alter table observer.flow drop state_by_evidence;
         delete from _sqlx_migrations where version > 5;
         update observer.checkpoint set declarations = 'the digest of an older build'";
    sqlx::raw_sql(released).execute(mesh.database.pool()).await.unwrap();
    let (_process, api) = mesh.observe(&TOKENS).await;
    // One reply may have the link and not yet the events that moved with it.
    api.until("flows/second", |flow| flow["started_by"][0]["flow"]["key"] == "first").await;
    let second = api.get("flows/second").await;
    assert_eq!(
        json!([second["flow"]["state"], second["anomalies"], second["status"]["reset"]]),
        json!(["cancelled", [], null])
    );

    an_erasure_takes_the_acts_and_the_events_that_name_the_flow(&mesh, &api).await;
    service.stop().await.unwrap();
}

async fn preview(api: &Api, request: Value) -> Value {
    let (status, operation) = api.post("acts", &request).await;
    assert_eq!(status, 200, "{operation}");
    operation
}

/// Confirms a preview, and returns the outcomes.
async fn apply(api: &Api, operation: &Value, reason: &str) -> Vec<String> {
    let path = format!("acts/{}", operation["id"].as_str().unwrap());
    assert_eq!(api.post(&path, &json!({ "reason": reason })).await.0, 200);
    let finished = api.until(&path, |operation| operation["state"] == "finished").await;
    each(finished["acts"].as_array().unwrap(), "outcome")
}

fn cancellation(note: &str) -> Value {
    let body = json!({ "note": note }).to_string();
    json!({ "flow": "first", "action": "publish", "event": "desk.cancellation_requested", "body": body })
}

async fn a_resting_flow_is_on_time_and_a_stalled_one_is_stuck(api: &Api) {
    let resting = api.until("flows/first", |flow| flow["verdict"] == "resting").await;
    assert_eq!(each(resting["waits"].as_array().unwrap(), "cause"), ["request", "scheduled"]);
    assert_eq!(resting["waits"][0]["routes"], json!(["POST /pay of desk"]));
    let causes = |cause: &str| json!([{ "cause": cause, "service": "desk", "count": 1 }]);
    api.until("summary", |it| it["causes"] == causes("nothing_emitted") && it["waiting"] == causes("request")).await;
    api.until("flows?state=stuck", |list| each(list["flows"].as_array().unwrap(), "key") == ["seatless"]).await;
    let stuck = r#"observer_overdue_flows{kind="held",state="stuck",cause="nothing_emitted",service="desk"} 1"#;
    let waiting = r#"observer_waiting_flows{kind="held",cause="request",service="desk"} 1"#;
    let metrics = api.until_text("/metrics", &[stuck, waiting]).await;
    assert_eq!(metrics.matches("\nobserver_overdue_flows{").count(), 1, "{metrics}");
}

async fn only_an_operator_with_a_reason_may_act(api: &Api) {
    let operation = preview(api, cancellation("asked")).await;
    let path = format!("acts/{}", operation["id"].as_str().unwrap());
    for (method, page) in [
        (Method::GET, "flows/first/acts"),
        (Method::GET, "acts?state=stuck"),
        (Method::POST, "acts"),
        (Method::GET, &path),
        (Method::POST, &path),
    ] {
        let form = |api: &Api| {
            let request = api.request(method.clone(), &format!("/{page}"));
            request.header("content-type", "application/x-www-form-urlencoded").body("reason=why")
        };
        assert_eq!(reply(form(&api.viewer())).await.0, 403, "{page}");
        assert_eq!(reply(form(api).header("origin", "https://example.com")).await.0, 403, "{page}");
    }
    assert_eq!(api.viewer().post("acts", &cancellation("asked")).await.0, 403);
    assert_eq!(api.viewer().post(&path, &json!({ "reason": "why" })).await.0, 403);
    assert_eq!(api.post(&path, &json!({ "reason": " " })).await.1["parameter"], "reason");
    let everything = json!({ "filter": "limit=5", "action": "fire", "event": "desk.expired" });
    assert_eq!(api.post("acts", &everything).await.1["parameter"], "filter");
    assert_eq!(preview(api, cancellation("")).await["acts"][0]["outcome"], "refused", "only the contract forbids it");
    assert_eq!(api.get("flows/first").await["flow"]["event_count"], 1, "nothing has changed");
}

async fn an_offered_event_is_published_once_and_starts_a_linked_flow(mesh: &Bare, api: &Api) {
    let operation = preview(api, cancellation("asked")).await;
    for _ in 0..2 {
        assert_eq!(apply(api, &operation, &format!("{GUEST} has asked")).await, ["applied"]);
    }
    let mut refund = Event::new("seatless", "desk.refunded", 0);
    refund.metadata.key = "first".to_owned();
    mesh.publish([refund]).await;
    let is_complete = |flow: &Value| flow["started_count"] == 1 && !flow["elsewhere"][0].is_null();
    let first = api.viewer().until("flows/first", is_complete).await;
    let mut events = each(first["events"].as_array().unwrap(), "name");
    events.sort();
    assert_eq!(events, ["CancellationRequested", "Cancelled", "Held", "Operator's act"]);
    assert_eq!(json!([first["flow"]["state"], first["anomalies"]]), json!(["cancelled", []]));
    assert_eq!(first["flow"]["event_count"], 3, "an act is no event, as in `flows show`");
    let act = &first["acts"][0];
    assert_eq!(json!([act["what"], act["reason"]]), json!(["published CancellationRequested", "[masked] has asked"]));
    assert!(act["who"].as_str().unwrap().starts_with("token ") && !first.to_string().contains(GUEST), "{first}");
    let elsewhere = &first["elsewhere"][0];
    assert_eq!(json!([elsewhere["event"], elsewhere["flow_key"]]), json!(["desk.refunded", "seatless"]));
    assert_eq!(each(&api.flows("started_by=first").await, "key"), ["second"]);
}

async fn a_linked_flows_timer_is_fired(api: &Api) {
    let second = api.until("flows/second", |flow| flow["waits"][1]["cause"] == "scheduled").await;
    assert_eq!(json!([second["started_by"][0]["flow"]["key"], second["anomalies"]]), json!(["first", []]));
    let fire = |flow: &str| json!({ "flow": flow, "action": "fire", "event": "desk.expired" });
    assert_eq!(preview(api, fire("first")).await["acts"][0]["outcome"], "refused", "only its header names that flow");
    assert_eq!(apply(api, &preview(api, fire("second")).await, "no time").await, ["applied"]);
    api.until("flows/second", |flow| flow["ended_with"] == json!(["desk.cancelled"])).await;
}

async fn a_state_is_corrected_only_as_it_was_shown(api: &Api) {
    let correction = |set: &str| json!({ "flow": "seatless", "action": "correct", "service": "desk", "saga": "order", "set": [set] });
    assert_eq!(api.post("acts", &correction("guest=[masked]")).await.1["parameter"], "set");
    assert_eq!(preview(api, correction("seats=many")).await["acts"][0]["outcome"], "refused");
    let outdated = preview(api, correction("seats=9")).await;
    assert_eq!(apply(api, &preview(api, correction("seats=3")).await, "counted").await, ["applied"]);
    assert_eq!(apply(api, &outdated, "counted").await, ["refused"]);
    let flow = api.until("flows/seatless", |flow| !flow["sagas"][0].is_null() && !flow["acts"][0].is_null()).await;
    let state: Value = serde_json::from_str(flow["sagas"][0]["state"].as_str().unwrap()).unwrap();
    assert_eq!(json!([state["seats"], state["guest"], flow["acts"][0]["details"]]), json!([3, GUEST, ["seats = 3"]]));
}

async fn an_operator_acts_in_a_browser(mesh: &Bare, api: &Api) {
    mesh.publish([held("third", 1, Some("fourth")), held("fifth", 1, None)]).await;
    api.until("flows?cause=request", |list| list["total"] == 2).await;
    let state = tempfile::tempdir().unwrap();
    std::fs::write(state.path().join("dev.json"), json!({ "observer": { "http_url": api.url } }).to_string()).unwrap();
    let environment = vec![("PROJECT", "desk".into()), ("TOKEN", OPERATOR_TOKEN.into())];
    playwright::run(&["acts.spec"], state.path(), state.path(), environment).await;
}

async fn an_erasure_takes_the_acts_and_the_events_that_name_the_flow(mesh: &Bare, api: &Api) {
    let mut erase = mesh.command(&mesh.nats.url(), &["erase", "--yes", "--force", "--flow", "first"]);
    meshctl(&mut erase, &[0]).await;
    assert_eq!(reply(api.request(Method::GET, "/api/v1/flows/first")).await.0, 404);
    let left = sqlx::query_scalar::<_, i64>(
        "select (select count(*) from observer.event where position($1::text::bytea in headers) > 0)
              + (select count(*) from observer.link where started_by = $1)",
    );
    assert_eq!(left.bind(ids::flow("first")).fetch_one(mesh.database.pool()).await.unwrap(), 0);
}
