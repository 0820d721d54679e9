//! The events of a trip. Their roles, such as `entry` and `end`, let the tools tell a finished trip from a stuck one.
//! Doc comments end up in the schemas.

use std::num::NonZeroU8;

use sagamesh_contracts::Event;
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
