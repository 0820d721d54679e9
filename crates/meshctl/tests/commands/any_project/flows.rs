//! Tests `meshctl flows` on flows that are keyed by a booking code and have parallel steps.

use envelope::ids;
use serde_json::json;

use crate::any_project::each;
use crate::any_project::travel::{OPERATOR, World};

const REQUESTED: &str = "trips.trip_requested";
const BOOKED: [&str; 3] = [REQUESTED, "flights.flight_booked", "hotels.hotel_booked"];
const FULL: [&str; 3] = [REQUESTED, "flights.flight_booked", "hotels.hotel_full"];

async fn installed() -> World {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world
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

    // A declared flow that has not ended, and has no step for what comes next.
    let visa =
        json!({ "name": "visa", "entry": "visas.visa_requested", "terminal": ["visas.visa_granted"], "steps": [] });
    world.edit("travel/contracts/flows.json", |flows| flows.as_array_mut().unwrap().push(visa));
    world.expect(0, "travel", "streams apply").await;
    let stuck = world.expect(1, "elsewhere", "flows stuck").await.out;
    assert!(
        stuck.contains("1 x not covered: the flow visa has no step and no end after visas.visa_requested"),
        "{stuck}"
    );
    assert!(stuck.contains("\n  V-1\n") && !stuck.contains("V-2") && !stuck.contains("is on time"), "{stuck}");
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
