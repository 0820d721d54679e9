//! The events of a trip, and the flow that they make. Doc comments end up in the schemas.

use std::num::NonZeroU8;
use std::time::Duration;

use contracts::{Event, Flow, Step};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A traveller asked for a trip.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id, entry, effect(undone_by = TripCancelled))]
pub struct TripRequested {
    /// The trip. Its events are handled in order.
    pub trip_id: Uuid,
    /// The traveller's name.
    #[event(personal)]
    #[schemars(pattern(r"\S"))]
    pub traveller: String,
    /// The flight number.
    #[schemars(pattern(r"\S"))]
    pub flight: String,
    /// How many seats.
    pub seats: NonZeroU8,
}

/// The seats of a trip are booked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = trip_id, effect(undone_by = FlightReleased))]
pub struct FlightBooked {
    /// The trip.
    pub trip_id: Uuid,
}

/// The flight does not exist, or has too few seats left.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = trip_id, failure)]
pub struct FlightRefused {
    /// The trip.
    pub trip_id: Uuid,
}

/// The room of a trip is booked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "hotels", key = trip_id, effect(undone_by = HotelReleased))]
pub struct HotelBooked {
    /// The trip.
    pub trip_id: Uuid,
}

/// The hotel has no room for the party.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "hotels", key = trip_id, failure)]
pub struct HotelRefused {
    /// The trip.
    pub trip_id: Uuid,
}

/// The trip has its flight and its hotel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id, end)]
pub struct TripConfirmed {
    /// The trip.
    pub trip_id: Uuid,
}

/// The time for booking the trip is over.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
pub struct TripExpired {
    /// The trip.
    pub trip_id: Uuid,
}

/// The trip will not take place.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id, undo, end)]
pub struct TripCancelled {
    /// The trip.
    pub trip_id: Uuid,
}

/// A cancelled trip holds seats.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
pub struct FlightUnneeded {
    /// The trip.
    pub trip_id: Uuid,
}

/// A cancelled trip holds a room.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "trips", key = trip_id)]
pub struct HotelUnneeded {
    /// The trip.
    pub trip_id: Uuid,
}

/// The seats are free again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "flights", key = trip_id, undo)]
pub struct FlightReleased {
    /// The trip.
    pub trip_id: Uuid,
}

/// The room is free again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
#[event(domain = "hotels", key = trip_id, undo)]
pub struct HotelReleased {
    /// The trip.
    pub trip_id: Uuid,
}

/// The expected order of a trip's events. No service acts on it: `meshctl flows stuck` uses it to find the late step.
pub fn trip() -> Flow {
    Flow::new::<TripRequested>("trip")
        .step(Step::after::<TripRequested>().expect::<FlightBooked>().or::<FlightRefused>())
        .step(Step::after::<TripRequested>().expect::<HotelBooked>().or::<HotelRefused>())
        .step(Step::after::<FlightBooked>().given::<HotelBooked>().expect::<TripConfirmed>().or::<TripCancelled>())
        .step(Step::after::<FlightRefused>().expect::<TripCancelled>().within(Duration::from_secs(10)))
        .step(Step::after::<HotelRefused>().expect::<TripCancelled>().within(Duration::from_secs(10)))
        .step(Step::after::<FlightBooked>().given::<TripCancelled>().expect::<FlightUnneeded>())
        .step(Step::after::<HotelBooked>().given::<TripCancelled>().expect::<HotelUnneeded>())
        .step(Step::after::<FlightUnneeded>().expect::<FlightReleased>())
        .step(Step::after::<HotelUnneeded>().expect::<HotelReleased>())
        .ends_with::<TripConfirmed>()
        .ends_with::<TripCancelled>()
}
