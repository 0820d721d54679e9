//! Declares a project's events: contracts, flows, money and open enums, and their file formats for tools and other
//! languages. It defines no events itself and does not depend on the runtime.
//!
//! Start with [`#[derive(Event)]`](derive@Event).

pub mod asyncapi;
pub mod catalogue;
pub mod contract;
#[doc(hidden)]
pub mod derived;
pub mod description;
pub mod flow;
pub mod money;
pub mod offer;
mod open_enum;
mod outcome;
mod roles;

pub use contract::{Contract, EventDeclaration, TwinDeclaration, declare, qualified_name, twin};
pub use description::Publishes;
pub use envelope::{ContextKey, Event, Older};
pub use flow::{Flow, Step};
/// Implements [`Event`](trait@Event) and [`Contract`].
///
/// ```
/// use sagamesh_contracts::Event;
/// use schemars::JsonSchema;
/// use serde::{Deserialize, Serialize};
///
/// /// A seat is held for the trip.
/// #[derive(Serialize, Deserialize, JsonSchema, Event)]
/// #[event(domain = "flights", key = booking_code, end)]
/// struct FlightBooked {
///     booking_code: String,
///     #[event(personal)]
///     traveller: String,
/// }
///
/// assert_eq!(sagamesh_contracts::qualified_name::<FlightBooked>(), "flights.flight_booked");
/// ```
#[doc = include_str!("event.md")]
pub use macros::Event;
pub use money::{Currency, Money, MoneyError};
pub use offer::Offer;
pub use outcome::{Outcome, OutcomeKind};
pub use roles::Roles;
