//! An operator publishes an offered event, fires or cancels a scheduled one, and corrects a saga's state.

use futures_util::future::join_all;
use protocol::act::{Action, Done, Record};
use sagamesh::testing::TestBed;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::capture::{capture, replay_on};
use crate::fixtures::acts::{Stopped, act, correct, key, request, stop, tabs};
use crate::fixtures::operator::Operator;
use crate::fixtures::sagas::events::{FlightBooked, HotelBooked};
use crate::fixtures::sagas::{added, fresh};
use crate::fixtures::schedules::WAITING;
use crate::world::{Stored, World};

const WRITTEN: &str = "select count(*) from mesh.key_version";
const RECORD: &str = "probe.mesh_operator_acted.v1";

async fn stored_of(world: &World, event_type: &str) -> Vec<Stored> {
    let stored = world.stored().await.into_iter();
    stored.filter(|it| it.header("ce-type").starts_with(event_type)).collect()
}

async fn assert_refused(operator: &Operator, request: Value, code: &str, text: &str) {
    let (found, why) = operator.refusal("act.apply", request).await;
    assert!(found == code && why.contains(text), "{found} {why}");
}

async fn state(world: &World) -> String {
    let select = sqlx::query_scalar("select state::text from mesh.saga_state where key = $1");
    select.bind(key(1)).fetch_one(world.pool()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offered_event_is_published_once_as_if_by_the_service_and_its_record_is_erased_with_the_flow() {
    let world = World::start().await;
    let replicas = [world.run(tabs()).await, world.run(tabs()).await];
    let operator = Operator::of(&world).await;
    let mut stopping = stop(1, r#"{"cents":5}"#);
    stopping.context.insert("tenant".to_owned(), "acme".to_owned());

    assert_eq!(operator.choices(1).await.offered[0].key_field, "trip_id");
    let previewed = operator.preview_act(&stopping).await.events;
    assert_eq!(previewed[1].body, format!(r#"{{"trip_id":"{}","cents":5}}"#, key(1)));
    let unoffered = Action::Publish { event: "probe.summed".to_owned(), key: key(1), body: "{}".to_owned() };
    assert_refused(&operator, request(7, act(1, unoffered)), "404", "which offers probe.stopped").await;
    assert_refused(&operator, request(7, stop(1, "{}")), "400", "missing field `cents`").await;
    let mut unexplained = request(7, stopping.clone());
    unexplained["because"] = json!(" ");
    assert_refused(&operator, unexplained, "400", "`because`").await;
    assert_eq!(world.count(WRITTEN).await, 0, "neither a preview nor a refusal changes anything");

    let own = [Stopped { trip_id: Uuid::from_u128(1), cents: 0 }];
    replicas[0].publish(&own).await.unwrap();
    let repeats = join_all((0..8).map(|_| operator.apply(7, stopping.clone()))).await;
    assert_eq!(repeats.iter().filter(|is_repeat| !**is_repeat).count(), 1);
    assert_refused(&operator, request(7, stop(2, r#"{"cents":5}"#)), "409", "belongs to another act").await;
    replicas[1].publish(&own).await.unwrap();
    world.until_published().await;

    let events = stored_of(&world, "probe.stopped").await;
    let numbers: Vec<u64> = events.iter().map(|it| it.header("ce-sequence").parse().unwrap()).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6], "the record takes no number of the key");
    for (event, previewed) in events[2..4].iter().zip(&previewed) {
        let headers = ["ce-type", "ce-correlationid", "ce-causationid", "ce-ctxtenant"].map(|name| event.header(name));
        assert_eq!(headers, [previewed.event_type.as_str(), &key(1), &key(7), "acme"]);
        assert_eq!(event.body, previewed.body.as_bytes());
    }
    assert_eq!(events[3].header("ce-occurrenceid"), events[2].header("ce-id"));
    let records = stored_of(&world, RECORD).await;
    let done = Done::Published { event: "probe.stopped".to_owned(), key: key(1), event_id: events[3].id() };
    let record: Record = serde_json::from_slice(&records[0].body).unwrap();
    assert_eq!((records.len(), record), (1, Record::new("kim".to_owned(), "ticket 7".to_owned(), done)));
    world.until_acknowledged(7).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);

    let order = json!({ "id": key(9), "who": "kim", "reason": "asked", "force": false });
    let record = json!({ "record": { "stream_created": "2026-01-01T00:00:00.000Z", "types": {} } });
    for step in [record, json!({ "visit": { "from": uuid::Uuid::nil(), "also": [] } })] {
        let call = json!({ "query": { "flows": [key(1)], "events": [] }, "order": order, "step": step });
        operator.ask("erase", call).await;
    }
    assert_eq!(world.count("select count(*) from mesh.outbox_sent").await, 0);
    assert!(operator.apply(7, stopping).await, "an erased act is still not repeated");
    for replica in replicas {
        replica.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deadlines_and_states_change_only_as_shown_and_the_acts_survive_a_replay() {
    let world = World::start().await;
    let running = world.run(tabs()).await;
    let operator = Operator::of(&world).await;
    for flow in 1..=3 {
        world.publish(&fresh(&FlightBooked { trip_id: Uuid::from_u128(flow) }), &key(flow)).await;
    }
    world.until_count(WAITING, 3).await;

    let (fire, too_late) = operator.on_deadline(2).await;
    let (_, cancel) = operator.on_deadline(1).await;
    assert_eq!(operator.preview_act(&cancel).await.scheduled[0].event, "probe.trip_expired");
    let closing = operator.correction(3, "is_closed", "true").await;
    assert_eq!(operator.preview_act(&closing).await.scheduled.len(), 1, "the end would cancel the deadline");
    assert_eq!(world.count(WAITING).await, 3);
    for (id, act) in [(11, fire), (12, cancel), (13, closing)] {
        assert!(!operator.apply(id, act.clone()).await);
        assert!(operator.apply(id, act).await);
    }
    world.until_count(WAITING, 0).await;
    assert_refused(&operator, request(14, too_late), "404", "is not scheduled").await;
    assert_eq!(world.count("select count(quiet_from) from mesh.saga_state").await, 1);

    let stale = operator.correction(1, "cents", "10").await;
    world.publish(&fresh(&added(1, &key(1), "ab")), "added").await;
    world.until_count("select count(*) from mesh.inbox", 4).await;
    assert_refused(&operator, request(15, stale), "409", "has changed since it was shown").await;
    assert_refused(&operator, request(15, correct(1, "cents", "10", None)), "400", "needs the `revision`").await;
    for (field, json, why) in [("cent", "10", "has no field `cent`"), ("cents", "-1", "does not fit its type: cents")] {
        let (code, refusal) = operator.refusal("act.preview", json!(correct(1, field, json, None))).await;
        assert!(code == "400" && refusal.contains(why), "{refusal}");
    }
    assert_eq!(state(&world).await, r#"{"cents":2,"guest":"Ann","is_closed":false}"#);
    operator.apply(15, operator.correction(1, "cents", "10").await).await;
    let personal = operator.correction(1, "guest", r#""Lovelace""#).await;
    assert!(!operator.preview_act(&personal).await.state.unwrap().is_repeatable);
    operator.apply(16, personal).await;
    world.publish(&fresh(&HotelBooked { trip_id: Uuid::from_u128(1) }), "sum").await;
    world.until_count("select count(*) from mesh.inbox", 5).await;
    world.until_published().await;

    let sum: Value = serde_json::from_slice(&stored_of(&world, "probe.summed").await[0].body).unwrap();
    assert_eq!(sum["bytes"], 10 + "Lovelace".len());
    let expired = stored_of(&world, "probe.trip_expired").await;
    assert_eq!(Vec::from_iter(expired.iter().map(|it| it.header("ce-subject"))), [key(2)]);
    let records = stored_of(&world, RECORD).await;
    let bodies: String = records.iter().map(|it| String::from_utf8_lossy(&it.body)).collect();
    assert!(records.len() == 5 && !bodies.contains("Lovelace") && !bodies.contains("Ann"), "{bodies}");

    let (_database, bed) = TestBed::start(tabs()).await.unwrap();
    for flow in 1..=3 {
        replay_on(&bed, &capture(&world, Uuid::from_u128(flow), 0).await).await.unwrap();
    }
    assert_eq!(crate::world::count(bed.pool(), WAITING).await, 0);
    running.stop().await.unwrap();
}
