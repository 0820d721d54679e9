//! An operator's act that a failover has lost is redone at its place among the deliveries, or reported.

use protocol::act::Record;
use serde_json::json;
use uuid::Uuid;

use super::{Bed, LETTERS};
use crate::fixtures::acts::{key, request, stop, tabs};
use crate::fixtures::operator::Operator;
use crate::fixtures::sagas::events::{FlightBooked, HotelBooked};
use crate::fixtures::sagas::{added, fresh};
use crate::world::{World, execute};

const STORED: &str = "select key || state::text || steps from mesh.saga_state
                      union all select partition_key from mesh.scheduled order by 1";
const DEAD: &str = "select subscriber || ': ' || detail from mesh.dead_letter where reason = 'diverged' order by 1";

async fn texts(world: &World, select: &'static str) -> Vec<String> {
    sqlx::query_scalar(select).fetch_all(world.pool()).await.unwrap()
}

/// Publishes an event, and waits until it is handled.
async fn handle(bed: &Bed, event: &impl envelope::Event) {
    let handled = bed.world.count("select count(*) from mesh.inbox").await;
    bed.world.publish(&fresh(event), &handled.to_string()).await;
    bed.world.until_count("select count(*) from mesh.inbox", handled + 1).await;
}

async fn until_quiet(bed: &Bed) {
    bed.world.until_published().await;
    bed.until_settled(bed.world.stored().await.len() as u64).await;
}

fn trip(flow: u128) -> Uuid {
    Uuid::from_u128(flow)
}

#[tokio::test]
async fn lost_acts_are_redone_between_the_deliveries_that_surrounded_them() {
    let (bed, running) = Bed::with(tabs(), |_| {}).await;
    let world = &bed.world;
    let operator = Operator::of(&bed.world).await;
    let other = world.run(tabs()).await;
    handle(&bed, &FlightBooked { trip_id: trip(1) }).await;
    let replica = bed.lagging().await;
    for flow in 2..=4 {
        handle(&bed, &FlightBooked { trip_id: trip(flow) }).await;
    }
    // The first deadline outlives the failover. The others come back with their deliveries.
    operator.apply(11, operator.on_deadline(1).await.1).await;
    operator.apply(12, operator.on_deadline(2).await.1).await;
    operator.apply(13, operator.on_deadline(3).await.0).await;
    // The additions publish nothing and have other keys, so only the records tell their places.
    handle(&bed, &added(8, &key(1), "ab")).await;
    operator.apply(14, operator.correction(1, "cents", "10").await).await;
    handle(&bed, &added(9, &key(1), "abc")).await;
    handle(&bed, &HotelBooked { trip_id: trip(1) }).await;
    operator.apply(15, operator.correction(4, "cents", "7").await).await;
    operator.apply(16, operator.correction(4, "is_closed", "true").await).await;
    operator.apply(17, stop(1, r#"{"cents":5}"#)).await;
    world.until_count("select count(*) from mesh.scheduled", 0).await;
    until_quiet(&bed).await;
    let before = texts(world, STORED).await;
    let messages = world.stored().await.len();
    assert!(before[0].contains(r#""cents":13"#), "{before:?}");

    bed.fail_over(replica).await;

    assert_eq!(texts(world, DEAD).await, [""; 0]);
    assert_eq!(texts(world, STORED).await, before);
    assert!(operator.apply(17, stop(1, r#"{"cents":5}"#)).await, "a resent request still does nothing");
    world.until_published().await;
    assert_eq!(world.stored().await.len(), messages);
    for replica in [running, other] {
        replica.stop().await.unwrap();
    }
}

/// Keeps one event of each act out of the stream, as if the failover had come before the relay.
const UNPUBLISHED: &str = "
    create function unpublished() returns trigger language plpgsql as 'begin return null; end';
    create trigger unpublished before insert on mesh.outbox for each row
    when (right(new.partition_key, 3) in ('002', '00d')) execute function unpublished()";

#[tokio::test]
async fn an_act_that_cannot_be_redone_is_reported_and_the_steps_after_it_wait_for_the_operator() {
    let (bed, running) = Bed::with(tabs(), |_| {}).await;
    let world = &bed.world;
    let operator = Operator::of(&bed.world).await;
    handle(&bed, &FlightBooked { trip_id: trip(1) }).await;
    let replica = bed.lagging().await;
    let personal = operator.correction(1, "guest", r#""Lovelace""#).await;
    operator.apply(11, personal.clone()).await;
    handle(&bed, &added(9, &key(1), "ab")).await;
    handle(&bed, &HotelBooked { trip_id: trip(1) }).await;
    execute(world.pool(), UNPUBLISHED).await;
    operator.apply(12, stop(2, r#"{"cents":5}"#)).await;
    operator.apply(13, stop(3, r#"{"cents":5}"#)).await;
    until_quiet(&bed).await;
    let before = texts(world, STORED).await;

    bed.fail_over(replica).await;

    let dead = texts(world, DEAD).await;
    let expected = [
        "operator-act: this act of an operator was lost, because its record lacks a value that is personal",
        "operator-act: this act of an operator was lost, because probe.stopped had not reached the stream",
        "tab-on-added: it follows a correction",
        "tab-on-hotel-booked: the stream holds probe.summed.v1",
    ];
    assert!(dead.len() == 4 && dead.iter().zip(expected).all(|(it, text)| it.starts_with(text)), "{dead:#?}");
    let (code, why) = operator.refusal("act.apply", request(11, personal.clone())).await;
    assert!(code == "409" && why.contains("was lost in a failover"), "{why}");
    world.until_published().await;
    let record = world.stored().await.into_iter().find(|it| it.id() == Uuid::from_u128(13)).unwrap();
    assert_eq!(serde_json::from_slice::<Record>(&record.body).unwrap().who, "unknown");

    operator.apply(14, personal).await;
    operator.discard(json!({ "subscriber": "operator-act" }), 1).await;
    operator.redrive(json!({ "subscriber": "tab-on-added" }), 2).await;
    operator.redrive(json!({ "subscriber": "tab-on-hotel-booked" }), 3).await;
    assert_eq!(world.count(LETTERS).await, 2, "only the discarded ones are left");
    assert_eq!(texts(world, STORED).await, before);
    running.stop().await.unwrap();
}
