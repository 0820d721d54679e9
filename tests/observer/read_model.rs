//! Tests the read model with synthetic events, so that every count is known beforehand.

use futures_util::StreamExt;
use rig::PATIENCE;
use rig::observer::Api;
use sagamesh_testkit::StoreCopy;
use serde_json::{Value, json};

use crate::fixtures::{Bare, Event, each, project};

async fn keys(api: &Api, query: &str) -> Vec<String> {
    each(&api.flows(query).await, "key")
}

fn count(summary: &Value, state: &str) -> u64 {
    summary["states"].as_array().unwrap().iter().find(|it| it["state"] == state).unwrap()["count"].as_u64().unwrap()
}

#[tokio::test]
async fn lists_counts_and_look_ups_agree_with_what_was_published() {
    let mesh = Bare::start().await;
    let (_process, api) = mesh.observe(&[]).await;
    // The shop's steps are late after 30 seconds, and its flows are stuck after 120. The flows age while the test runs, so
    // their starts are far apart.
    for number in 0..7 {
        mesh.publish(Event::completed(&format!("done-{number}"), 600 + 100 * number)).await;
    }
    let mut about_stock = Event::new("done-0", "inventory.inventory_released", 600);
    about_stock.metadata.key = "MUG-BLUE".to_owned();
    about_stock.body = json!({ "note": "\u{0}" });
    let stuck = Event::created("stuck", 990);
    mesh.publish([stuck.clone(), Event::created("late", 31), about_stock]).await;
    mesh.nats.admin().await.unwrap().request("evt.orders.no_envelope.v1.0", "junk".into()).await.unwrap();
    api.has_read(mesh.publish([Event::new("orphan", "payments.payment_processed", 1)]).await).await;

    let all = ["orphan", "late", "done-0", "done-1", "done-2", "done-3", "stuck", "done-4", "done-5", "done-6"];
    assert_eq!(keys(&api, "limit=3").await, all);
    assert_eq!(keys(&api, "limit=1&state=late&state=stuck").await, ["late", "stuck"]);
    assert_eq!(keys(&api, "type=InventoryReleased").await, ["done-0"]);
    assert_eq!(keys(&api, "kind=order&since=5m").await, ["late"]);
    assert_eq!(keys(&api, "limit=2&until=980s").await, all[6..]);
    assert_eq!(api.get("flows?limit=1&type=orders.order_confirmed").await["total"], 7);
    assert_eq!(api.get("flows?limit=1&until=980s").await["total"], 4);
    for (query, matched, key) in [
        ("stuck", "flow", "stuck"),
        (&stuck.metadata.correlation_id.to_string().to_uppercase(), "flow", "stuck"),
        (&stuck.metadata.id.to_string(), "event", "stuck"),
        ("MUG-BLUE", "key", "done-0"),
    ] {
        let found = &api.get(&format!("lookup?q={query}")).await["matches"];
        assert_eq!(
            (&found[0]["matched"], &found[0]["flow"]["key"], &found[1]),
            (&json!(matched), &json!(key), &json!(null))
        );
    }
    let down = json!([{ "cause": "subscriber_down", "service": "payments", "count": 2 }]);
    let summary = api.until("summary", |summary| summary["causes"] == down).await;
    assert_eq!(["late", "stuck", "undeclared"].map(|state| count(&summary, state)), [1, 1, 1]);
    assert_eq!(count(&summary, "completed") + count(&summary, "cancelled"), 7);
    let sum =
        |series| summary["minutes"].as_array().unwrap().iter().map(|it| it[series].as_u64().unwrap()).sum::<u64>();
    assert_eq!((sum("started"), sum("completed") + sum("cancelled"), sum("events")), (10, 7, 7 * 4 + 4));
    assert_eq!(keys(&api, "cause=subscriber_down&service=payments").await, ["late", "stuck"]);
    a_silent_service_that_answers_is_not_down(&mesh, &api).await;
}

async fn a_silent_service_that_answers_is_not_down(mesh: &Bare, api: &Api) {
    assert_eq!(api.get("services").await["services"][0]["name"], "inventory");
    api.until("services", |it| it["services"][0]["health"] == "down").await;
    // This process is too busy for heartbeats, and still answers.
    let busy = mesh.nats.admin().await.unwrap();
    let mut requests = busy.subscribe("$SRV.INFO.inventory").await.unwrap();
    let answer = async {
        while let Some(request) = requests.next().await {
            busy.publish(request.reply.unwrap(), "{}".into()).await.unwrap();
        }
    };
    tokio::select! {
        _ = api.until("services", |it| it["services"][0]["health"] == "unknown") => {}
        () = answer => panic!("the subscription ended"),
    }
}

#[tokio::test]
async fn live_updates_announce_a_flow_becoming_late_and_finishing() {
    let mesh = Bare::start().await;
    let (_process, api) = mesh.observe(&[]).await;
    let mut live = api.request(reqwest::Method::GET, "/api/v1/live?flow=slow").send().await.unwrap();
    assert_eq!(live.headers()["content-type"], "text/event-stream");
    // Fetches the list only when the server announces a change, as the page does.
    let mut after_a_change = async |state: &str| {
        let seen = async {
            loop {
                let chunk = live.chunk().await.unwrap().unwrap();
                let is_change = String::from_utf8_lossy(&chunk).contains("event: change");
                if is_change && api.get(&format!("flows?state={state}")).await["total"] == 1 {
                    return;
                }
            }
        };
        tokio::time::timeout(PATIENCE, seen).await.unwrap();
    };
    mesh.publish([Event::created("slow", 27)]).await;
    after_a_change("late").await;
    mesh.publish(Event::completed("slow", 0).into_iter().skip(1)).await;
    after_a_change("completed").await;
    let metrics = api.text("/metrics").await;
    for (bound, flows) in [(10, 0), (300, 1)] {
        let line =
            format!(r#"observer_flow_duration_seconds_bucket{{kind="order",state="completed",le="{bound}"}} {flows}"#);
        assert!(metrics.contains(&line), "{metrics}");
    }
}

#[tokio::test]
async fn a_restored_stream_is_noticed_even_when_it_has_grown_past_the_checkpoint() {
    let mesh = Bare::start().await;
    mesh.publish(Event::completed("kept", 30)).await;
    let backup = StoreCopy::take(&mesh.nats).await.unwrap();
    let (process, api) = mesh.observe(&[]).await;
    let before = mesh.publish(Event::completed("lost", 20)).await;
    assert_eq!(api.has_read(before).await["reset"], json!(null));

    backup.put_back(&mesh.nats).await.unwrap();
    api.until("status", |status| status["state"] == "nats_down").await;
    assert_eq!(keys(&api, "").await, ["lost", "kept"], "the read model stays readable");
    process.stop();
    mesh.nats.restart().await.unwrap();
    let last = mesh.publish([Event::completed("new", 10), Event::completed("newer", 0)].concat()).await;
    assert!(last > before);
    process.cont();

    assert_eq!(api.has_read(last).await["reset"]["reason"], "stream_restored");
    assert_eq!(keys(&api, "").await, ["newer", "new", "kept"]);
    assert!(api.text("/metrics").await.contains(r#"observer_resets_total{reason="stream_restored"} 1"#));
}

#[tokio::test]
async fn finished_flows_expire_and_the_others_follow_changed_declarations() {
    let mesh = Bare::start().await;
    let day = 86_400;
    mesh.publish([Event::completed("old", 2 * day), Event::completed("recent", 60)].concat()).await;
    let last = mesh.publish([Event::created("open", 2 * day)]).await;
    // Two observers on one database, as during a rolling deployment.
    let flags = ["--retention", "1d"];
    let ((_one, api), (_other, other)) = tokio::join!(mesh.observe(&flags), mesh.observe(&flags));
    tokio::join!(api.has_read(last), other.has_read(last));

    let changed = project();
    changed.replace("events/flows.json", r#""order""#, r#""purchase""#);
    mesh.apply(&changed.root).await;

    let kinds = json!([
        { "kind": "purchase", "state": "completed", "count": 1 },
        { "kind": "purchase", "state": "stuck", "count": 1 },
    ]);
    let summary = api.until("summary", |summary| summary["kinds"] == kinds).await;
    assert_eq!(summary["status"]["reset"], json!(null));
    assert_eq!(keys(&api, "").await, ["recent", "open"]);
    assert_eq!(rig::observer::reply(api.request(reqwest::Method::GET, "/api/v1/flows/old")).await.0, 404);
    assert_eq!(api.get("flows/recent").await["events"][0]["duplicates"], 0);
}

#[tokio::test]
async fn flows_are_filtered_by_a_context_value() {
    let mesh = Bare::start().await;
    let (_process, api) = mesh.observe(&[]).await;
    let of = |tenant: &str, mut event: Event| {
        event.metadata.extensions.push(("ce-ctxtenant".to_owned(), tenant.to_owned()));
        event
    };
    let mut events = Vec::from(Event::completed("a1", 50).map(|event| of("acme", event)));
    events.extend([
        of("acme", Event::created("a2", 40)),
        of("<b>&='", Event::created("b", 30)),
        Event::created("none", 20),
    ]);
    api.has_read(mesh.publish(events).await).await;

    assert_eq!(keys(&api, "context=tenant=acme&limit=1").await, ["a2", "a1"]);
    assert_eq!(keys(&api, "context=tenant=acme&state=completed").await, ["a1"]);
    assert_eq!(keys(&api, "context=tenant=%3Cb%3E%26='").await, ["b"]);
    assert_eq!(keys(&api, "context=region=acme").await, [""; 0]);
    let page = api.text("/flows?context=tenant=%3Cb%3E%26='").await;
    assert!(page.contains("value=\"tenant=&lt;b&gt;&amp;") && page.contains("1 flow,"), "{page}");
}
