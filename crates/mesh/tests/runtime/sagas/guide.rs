//! The code of `events.md`, `changes.md`, `sagas.md` and `joins.md` in `docs/guides`.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::routing::put;
use sagamesh::Mesh;
use sagamesh::prelude::*;
use sagamesh::testing::{SagaTest, TestBed};
use sagamesh_contracts::{Currency, Event, Money};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::probe::service;
use crate::world::database;

/// A trip is paid.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "payments", key = trip_id)]
struct TripPaid {
    /// The trip.
    trip_id: Uuid,
    /// The payer's name.
    #[event(personal)]
    #[schemars(length(max = 200))]
    payer: String,
    /// The amount paid.
    price: Money,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
struct TripConfirmed {
    trip_id: Uuid,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
struct TripCancelled {
    trip_id: Uuid,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
struct TicketsIssued {
    trip_id: Uuid,
}

#[derive(Default, Serialize, Deserialize)]
struct Tickets {
    is_confirmed: bool,
    is_paid: bool,
}

#[saga("tickets", ends_when = self.is_confirmed && self.is_paid)]
impl Tickets {
    #[step(publishes![TicketsIssued])]
    fn confirmed(&mut self, effects: &mut Effects, event: &TripConfirmed) {
        self.is_confirmed = true;
        effects.publish_if(self.is_paid, TicketsIssued { trip_id: event.trip_id });
    }

    #[step(publishes![TicketsIssued])]
    fn paid(&mut self, effects: &mut Effects, event: &TripPaid) {
        self.is_paid = true;
        effects.publish_if(self.is_confirmed, TicketsIssued { trip_id: event.trip_id });
    }
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
struct TourRequested {
    trip_id: Uuid,
    leg_ids: Vec<Uuid>,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = leg_id)]
struct LegRequested {
    trip_id: Uuid,
    leg_id: Uuid,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = leg_id)]
struct LegUnneeded {
    trip_id: Uuid,
    leg_id: Uuid,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = leg_id)]
struct LegBooked {
    trip_id: Uuid,
    leg_id: Uuid,
}

#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = leg_id)]
struct LegRefused {
    trip_id: Uuid,
    leg_id: Uuid,
}

#[derive(Default, Serialize, Deserialize)]
struct Tour {
    legs: Join<Uuid>,
}

#[saga("tour", key = trip_id, ends_when = self.legs.has_ended())]
impl Tour {
    #[step(publishes![LegRequested])]
    fn requested(&mut self, effects: &mut Effects, event: &TourRequested) -> Result<(), Failure> {
        for leg_id in self.legs.start(event.leg_ids.clone())?.ask {
            effects.publish(LegRequested { trip_id: event.trip_id, leg_id });
        }
        Ok(())
    }

    // The value after `=>` becomes the argument `decision`.
    #[step(LegBooked { leg_id, .. } => self.legs.done(*leg_id), publishes![TripConfirmed, LegUnneeded])]
    #[step(LegRefused { leg_id, .. } => self.legs.refused(*leg_id), publishes![TripCancelled, LegUnneeded])]
    fn answered(&mut self, effects: &mut Effects, trip_id: Uuid, decision: Decision<Uuid>) {
        effects.publish_if(decision.completed, TripConfirmed { trip_id });
        effects.publish_if(decision.failed, TripCancelled { trip_id });
        for leg_id in decision.undo {
            effects.publish(LegUnneeded { trip_id, leg_id });
        }
    }
}

/// A traveller's bag is weighed.
#[derive(Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = trip_id)]
#[event(major = 2, upcast(from = 1, with = in_grams), also_publish = BagWeighedV1)]
struct BagWeighed {
    /// The trip.
    trip_id: Uuid,
    /// The weight.
    grams: u16,
}

fn in_grams(old: Value) -> Result<Value, String> {
    let BagWeighedV1 { trip_id, kilos } = serde_json::from_value(old).map_err(|error| error.to_string())?;
    Ok(json!({ "trip_id": trip_id, "grams": u32::from(kilos) * 1000 }))
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct BagWeighedV1 {
    trip_id: Uuid,
    kilos: u16,
}

impl sagamesh_contracts::Older for BagWeighedV1 {
    type Newer = BagWeighed;
    const MAJOR: u16 = 1;
    const REVISION: u16 = 1;
}

impl From<&BagWeighed> for BagWeighedV1 {
    fn from(new: &BagWeighed) -> Self {
        Self { trip_id: new.trip_id, kilos: new.grams / 1000 }
    }
}

async fn upload(State(mesh): State<Mesh>, Path(id): Path<Uuid>, content: Bytes) -> Result<StatusCode, Problem> {
    let insert = sqlx::query("insert into file values ($1, $2) on conflict do nothing");
    insert.bind(id).bind(content.to_vec()).execute(mesh.pool()).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn files() -> Router<Mesh> {
    Router::new().route("/files/{id}", put(upload)).layer(DefaultBodyLimit::max(2_000_000))
}

#[test]
fn tickets_are_issued_once_in_either_order() -> anyhow::Result<()> {
    let trip_id = Uuid::from_u128(1);
    let paid = TripPaid { trip_id, payer: "Ada".into(), price: Money::new(1_999, Currency::parse("EUR")?)? };
    SagaTest::<Tickets>::every_order(&[&TripConfirmed { trip_id }, &paid], |saga| {
        assert_eq!(saga.published_names(), ["tickets_issued"]);
    })
}

#[test]
fn a_refused_leg_undoes_the_booked_one_in_either_order() -> anyhow::Result<()> {
    let [trip_id, outbound, inbound] = [1, 2, 3].map(Uuid::from_u128);
    let requested = TourRequested { trip_id, leg_ids: vec![outbound, inbound] };
    let booked = LegBooked { trip_id, leg_id: outbound };
    let refused = LegRefused { trip_id, leg_id: inbound };
    SagaTest::<Tour>::every_order_after(&[&requested], &[&booked, &refused], |saga| {
        assert_eq!(saga.published_names(), ["leg_requested", "leg_requested", "trip_cancelled", "leg_unneeded"]);
        assert_eq!(saga.published::<LegUnneeded>(), [LegUnneeded { trip_id, leg_id: outbound }]);
    })
}

#[test]
fn a_weight_is_converted_between_both_versions() {
    let trip_id = Uuid::from_u128(1);
    let old = json!(BagWeighedV1::from(&BagWeighed { trip_id, grams: 23_400 }));
    assert_eq!(old, json!({ "trip_id": trip_id, "kilos": 23 }));
    assert_eq!(in_grams(old), Ok(json!({ "trip_id": trip_id, "grams": 23_000 })));
}

#[tokio::test]
async fn a_file_of_one_megabyte_is_stored_once() -> anyhow::Result<()> {
    let database = database().await;
    let mut bed = TestBed::new(service().routes(files()), database.pool().clone());
    sqlx::raw_sql("create table file (id uuid primary key, content bytea not null)").execute(bed.pool()).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/files/{}", listener.local_addr()?, Uuid::from_u128(1));
    tokio::spawn(axum::serve(listener, bed.router()?).into_future());

    let client = reqwest::Client::builder().no_proxy().build()?;
    for _ in 0..2 {
        assert_eq!(client.put(&url).body(vec![0_u8; 1_000_000]).send().await?.status(), 204);
    }
    let lengths: Vec<i32> = sqlx::query_scalar("select length(content) from file").fetch_all(bed.pool()).await?;
    assert_eq!(lengths, [1_000_000]);
    Ok(())
}
