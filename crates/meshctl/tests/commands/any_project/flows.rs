//! Tests `meshctl flows` on flows that are keyed by a booking code and have parallel steps.

use envelope::ids;
use futures_util::StreamExt;
use rig::each;
use rig::travel::{OPERATOR, World};
use serde_json::{Value, json};

const REQUESTED: &str = "trips.trip_requested";
const BOOKED: [&str; 3] = [REQUESTED, "flights.flight_booked", "hotels.hotel_booked"];
const FULL: [&str; 3] = [REQUESTED, "flights.flight_booked", "hotels.hotel_full"];

async fn installed() -> World {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world
}

pub(super) async fn publish_after(world: &World, cause: (&str, &str), code: &str, events: &[&str]) {
    world.publish_chain(Some(cause), code, events, || json!({ "code": code }).to_string()).await;
}

#[tokio::test]
async fn a_flow_is_found_by_its_key_and_its_state_follows_the_declarations() {
    let world = installed().await;
    let request = json!({ "city": "Lisbon", "nights": 3, "traveller": "Kim" });
    world.publish("BK-1", &[&BOOKED[..], &["trips.trip_confirmed"]].concat(), request).await;
    world.publish("BK-2", &[&FULL[..], &["flights.flight_cancelled", "trips.trip_failed"]].concat(), json!({})).await;
    world.publish("BK-3", &BOOKED, json!({})).await;
    world.publish("BK-4", &FULL, json!({})).await;
    for folder in ["travel", "elsewhere"] {
        let listed = world.json(0, folder, "flows list").await;
        assert_eq!(each(&listed["flows"], "key"), ["BK-4", "BK-3", "BK-2", "BK-1"]);
        assert_eq!(each(&listed["flows"], "state"), ["compensating", "running", "cancelled", "completed"]);
    }
    for name in ["BK-1".to_owned(), ids::flow("BK-1").to_string()] {
        let shown = world.expect(0, "elsewhere", &format!("flows show {name}")).await.out;
        assert!(shown.starts_with("trip BK-1: finished with TripConfirmed"), "{shown}");
        assert!(shown.contains("city Lisbon, nights 3 ") && !shown.contains("Kim"), "{shown}");
        let tail = world.expect(0, "elsewhere", &format!("flows tail --all --count 4 --flow {name}")).await.out;
        assert_eq!(tail.lines().filter(|line| line.contains("  BK-1  ")).count(), 4, "{tail}");
    }
    assert!(world.expect(1, "elsewhere", "flows show BK-5").await.err.contains("flow BK-5"));

    linked_flows_and_events_in_other_flows_are_shown(&world).await;
}

/// The failure of BK-2 starts BK-6, and publishes events about two other keys. All of these have the header of BK-2.
async fn linked_flows_and_events_in_other_flows_are_shown(world: &World) {
    let failure = ("BK-2", "trips.trip_failed");
    publish_after(world, failure, "BK-1", &["flights.flight_cancelled"]).await;
    publish_after(world, failure, "BK-6", &[&BOOKED[..], &["trips.trip_confirmed"]].concat()).await;
    publish_after(world, failure, "SEAT-9", &["flights.flight_cancelled"]).await;

    let show = async |code: i32, key: &str| world.expect(code, "elsewhere", &format!("flows show {key}")).await.out;
    let started = show(0, "BK-6").await;
    assert!(started.starts_with("trip BK-6: finished with TripConfirmed"), "{started}");
    assert!(started.contains("\n  started by BK-2\n") && !started.contains("anomalies"), "{started}");
    let starter = show(0, "BK-2").await;
    assert!(starter.contains("\n  started BK-6 with TripRequested: finished with TripConfirmed\n"), "{starter}");
    for (code, key) in [(0, "BK-1"), (1, "SEAT-9")] {
        let shown = show(code, key).await;
        let (_, others) = shown.split_once(&format!("about {key} in other flows:")).unwrap_or_default();
        assert!(others.contains("FlightCancelled") && others.contains("in the flow BK-2"), "{shown}");
    }
    let listed = world.json(0, "elsewhere", "flows list --state completed").await;
    assert_eq!(each(&listed["flows"], "key"), ["BK-6", "BK-1"]);
    assert_eq!(listed["flows"][0]["started_by"], json!(ids::flow("BK-2")));
    let tail = world.expect(0, "elsewhere", "flows tail --all --count 4 --flow BK-6").await.out;
    assert_eq!(tail.lines().filter(|line| line.contains("  BK-6  ")).count(), 4, "{tail}");
}

/// Stands in for the three services, which have handled every event. The first time that it is asked, hotels publishes
/// its answer for BK-1 before it replies.
async fn answer_for_the_services(world: &World, mut requests: async_nats::Subscriber, client: &async_nats::Client) {
    let mut has_published = false;
    while let Some(request) = requests.next().await {
        if request.subject.as_str() == "mesh.ctl.hotels.explain" && !has_published {
            has_published = true;
            publish_after(world, ("BK-1", REQUESTED), "BK-1", &["hotels.hotel_booked", "trips.trip_confirmed"]).await;
        }
        let question: Value = serde_json::from_slice(&request.payload).unwrap_or_default();
        let mut deliveries = Vec::new();
        for event_id in question["events"].as_array().into_iter().flatten() {
            let handled = |subscriber| json!({ "event_id": event_id, "subscriber": subscriber, "state": "handled" });
            deliveries.extend(["book-flight", "book-hotel", "note-flight"].map(handled));
        }
        let reply = json!({ "name": "any", "deliveries": deliveries, "unpublished": [], "is_complete": true });
        client.publish(request.reply.unwrap(), reply.to_string().into()).await.unwrap();
    }
}

#[tokio::test]
async fn a_flow_that_moves_while_the_services_are_asked_is_not_stuck_and_one_that_cannot_move_is() {
    let world = installed().await;
    world.publish("BK-1", &BOOKED[..2], json!({})).await;
    world.publish("BK-2", &BOOKED[..2], json!({})).await;
    let client = world.nats.admin().await.unwrap();
    let questions = client.subscribe("mesh.ctl.*.explain").await.unwrap();
    let discovery = client.subscribe("$SRV.INFO.*").await.unwrap();
    client.flush().await.unwrap();
    let stuck = tokio::select! {
        stuck = world.json(1, "elsewhere", "flows stuck") => stuck,
        () = answer_for_the_services(&world, questions, &client) => panic!("the subscription has ended"),
        () = answer_for_the_services(&world, discovery, &client) => panic!("the subscription has ended"),
    };
    assert_eq!(each(&stuck["groups"], "cause"), ["nothing_emitted"], "{stuck}");
    assert_eq!((&stuck["groups"][0]["service"], &stuck["groups"][0]["keys"]), (&json!("hotels"), &json!(["BK-2"])));
    assert_eq!(stuck["stopped"], json!([]), "services that answer are running, although they send no heartbeats");
}

#[tokio::test]
async fn a_stopped_service_is_named_before_its_step_is_late() {
    let world = installed().await;
    assert!(world.expect(0, "elsewhere", "flows stuck").await.out.starts_with("every flow"));
    world.publish("BK-1", &BOOKED[..2], json!({})).await;
    let stuck = world.json(1, "elsewhere", "flows stuck --service hotels").await;
    assert_eq!(
        (each(&stuck["groups"], "cause"), &stuck["groups"][0]["keys"]),
        (vec!["subscriber_down"], &json!(["BK-1"]))
    );
    assert_eq!(stuck["stopped"], json!([{ "service": "hotels", "waiting": 1 }]));
}

#[tokio::test]
async fn a_stopped_service_without_a_declared_step_is_also_reported() {
    let world = installed().await;
    // A service in another language, which never answers control requests.
    world.edit("mailer/nats/consumers/mailer.json", |config| config["metadata"] = json!({ "mesh.control": "none" }));
    world.expect(0, "mailer", "streams apply").await;
    world.publish("BK-1", &[&BOOKED[..], &["trips.trip_confirmed"]].concat(), json!({})).await;
    let stuck = world.expect(1, "elsewhere", "flows stuck --service mailer").await;
    assert_eq!(stuck.out, "mailer is stopped: 1 event waits for it\n");
}

#[tokio::test]
async fn a_flow_that_no_declaration_covers_is_counted_and_named() {
    let world = installed().await;
    // No consumer receives these events, so nothing else can make the command fail.
    world.publish("V-1", &["visas.visa_requested"], json!({})).await;
    world.publish("V-2", &["visas.visa_requested", "visas.visa_granted"], json!({})).await;
    world.publish("BK-1", &["trips.trip_failed"], json!({})).await;
    let stuck = world.json(1, "elsewhere", "flows stuck").await;
    assert_eq!(each(&stuck["uncovered"], "event"), ["trips.trip_failed", "visas.visa_requested"]);
    assert_eq!((&stuck["uncovered"][1]["count"], &stuck["stopped"]), (&json!(2), &json!([])));

    // A flow needs no steps. This one has not ended, and no service could end it.
    let visa =
        json!({ "name": "visa", "entry": "visas.visa_requested", "terminal": ["visas.visa_granted"], "steps": [] });
    world.edit("travel/contracts/flows.json", |flows| flows.as_array_mut().unwrap().push(visa));
    world.expect(0, "travel", "streams apply").await;
    let stuck = world.json(1, "elsewhere", "flows stuck").await;
    assert_eq!(each(&stuck["uncovered"], "event"), ["trips.trip_failed"]);
    assert_eq!(
        (each(&stuck["groups"], "cause"), &stuck["groups"][0]["keys"]),
        (vec!["no_subscriber"], &json!(["V-1"]))
    );
}

#[tokio::test]
async fn numbers_are_shown_and_captured_as_they_were_published() {
    let world = installed().await;
    let body = r#"{"code":"BK-1","rate":1.123456789012345678,"fee":1.50,"sum":12345678901234567.89,"tiny":1E-7}"#;
    world.publish_bodies("BK-1", &[REQUESTED], || body.to_owned()).await;
    for line in ["flows show BK-1 --json", "flows tail --all --count 1 --json", "capture BK-1 -o -"] {
        let out = world.expect(0, "travel", line).await.out;
        assert!(out.split_whitespace().collect::<String>().contains(&format!("\"data\":{body}")), "{line}: {out}");
    }
    for line in ["flows show BK-1", "flows tail --all --count 1"] {
        let out = world.expect(0, "travel", line).await.out;
        assert!(out.contains("fee 1.50, rate 1.123456789012345678, sum 12345678901234567.89, tiny 1E-7"), "{out}");
    }
}
