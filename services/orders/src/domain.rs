//! Orders and their state transitions. Pure logic: no I/O, no clock and no id generation.

mod order;
mod placement;
mod transition;

pub use order::{Order, Status};
pub use placement::{Draft, DraftLine, LINES_MAX, Placement, QUANTITY_MAX, TotalError, Violation, total};
pub use transition::{Decision, Input, Kept, on};
