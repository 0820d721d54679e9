//! Stock, reservations and their state transitions. Pure logic: no I/O, no clock and no id generation.

mod allocation;
mod demand;
mod reservation;
mod stock;

pub use allocation::{Refusal, allocate};
pub use demand::{Demand, DemandError, Line};
pub use reservation::{Decision, Held, Input, Kept, Reservation, on};
pub(crate) use stock::Level;
pub use stock::{ON_HAND_MAX, Stock, StockRefused};
