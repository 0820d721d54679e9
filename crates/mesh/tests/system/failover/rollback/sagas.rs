//! Saga state comes back after a failover, in a service without a `Replay`.

use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use uuid::Uuid;

use super::{Bed, LETTERS, NOTICED};
use crate::failover::until_status;
use crate::failover::wallet::open;
use crate::fixtures::sagas::events::*;
use crate::fixtures::sagas::fresh;
use crate::fixtures::sagas::trip::Trip;
use crate::probe::service;
use crate::world::execute;

struct RequestTrip;

impl Operation for RequestTrip {
    const NAME: &'static str = "request-trip";
    const PUBLISHES: sagamesh::Publishes = sagamesh::publishes![TripRequested];
    const ONLY_PUBLISHES: bool = true;
    type Path = ();
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, (): (), _: NoBody) -> Result<Reply, Problem> {
        let trip_id = tx.derive_id("trip");
        tx.publish(&TripRequested { trip_id })?;
        Ok(Reply::ok(&trip_id))
    }
}

#[tokio::test]
async fn lost_saga_states_and_deadlines_are_rebuilt_from_the_stream() {
    let (bed, running) = Bed::with(service().saga::<Trip>().post("/open", RequestTrip), |_| {}).await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    let request = async |key| serde_json::from_value::<Uuid>(open(&running, key).await.1).unwrap();
    let overtaken = request("a").await;
    let expired = request("b").await;
    let waiting = request("c").await;
    bed.until_settled(3).await;
    // Another replica handles the hotel before the flight, which precedes it in the stream.
    let hotel = fresh(&HotelBooked { trip_id: overtaken });
    TestBed::new(service().saga::<Trip>(), world.pool().clone()).deliver_message(hotel.clone(), false).await;
    let mut pause = world.pool().begin().await.unwrap();
    sqlx::raw_sql("select from mesh.saga_state for update").execute(&mut *pause).await.unwrap();
    for trip_id in [overtaken, expired, waiting] {
        world.publish(&fresh(&FlightBooked { trip_id }), &trip_id.to_string()).await;
    }
    world.publish(&hotel, "hotel").await;
    pause.rollback().await.unwrap();
    bed.until_settled(8).await;
    execute(world.pool(), format!("update mesh.scheduled set due_at = now() where flow_id = '{expired}'")).await;
    bed.until_settled(11).await;
    let select =
        "select key || state::text from mesh.saga_state union all select partition_key from mesh.scheduled order by 1";
    let stored = async || sqlx::query_scalar::<_, String>(select).fetch_all(world.pool()).await.unwrap();
    let before = stored().await;

    bed.fail_over(replica).await;
    assert_eq!((world.count(NOTICED).await, world.count(LETTERS).await), (1, 0));
    assert_eq!((before.len(), stored().await), (4, before));
    until_status(running.address(), "/readyz", 200).await;
    assert_eq!(open(&running, "a").await.0, 409, "a retry starts no second trip");
    world.publish(&fresh(&HotelBooked { trip_id: waiting }), "last").await;
    bed.until_settled(13).await;
    assert_eq!(bed.published_versions(waiting.as_u128()).await[1..], [("probe.trip_confirmed.v1".to_owned(), 2)]);
    running.stop().await.unwrap();
}
