//! The state of a flow and why it has not finished, for `meshctl flows` and the observer.
//!
//! [`Timeline::of`] derives a flow from its events, the [`Kinds`] and the time. A [`Survey`] says what to ask the
//! services, and turns their replies into the [`Waits`] of each flow. Declared steps only add deadlines and name parts:
//! a step opens once for each occurrence of its event, and [`Timeline::parts`] says which of those are open. Nothing
//! here does I/O or reads a clock.

pub mod acts;
mod alike;
mod anomaly;
mod blocker;
pub mod cause;
mod course;
mod dead_letter;
mod event;
mod evidence;
mod graph;
mod heartbeat;
mod inquiry;
mod kinds;
mod lineage;
pub mod links;
mod matching;
mod occurrence;
mod outline;
mod parts;
pub mod progress;
mod questions;
mod sagas;
mod scheduled;
mod settlement;
mod since;
#[doc(hidden)]
pub mod sorted;
pub mod state;
pub mod summary;
pub mod timeline;
mod timeline_event;
mod waits;

pub use alike::{fold_alike, fold_rounds};
pub use blocker::{BlockedDelivery, Blockers};
pub use cause::{Cause, Diagnoser, Diagnosis, Why};
pub use control::explain::{Blocked, Blocker, Delivered, Scheduled};
pub use dead_letter::is_dead_letter;
pub use event::{ROUTE_PROBED, RecordedEvent, display_name, raw_message};
pub use evidence::{Evidence, Unpublished};
pub use heartbeat::{Handler, Heartbeat, Retry};
pub use kinds::Kinds;
pub use occurrence::NewerVersion;
pub use outline::Outline;
pub use parts::{OpenPart, Parts, Tally};
pub use progress::Expected;
pub use questions::questions;
pub use sagas::saga_question;
pub use settlement::LastDeliveries;
pub use since::Since;
pub use state::FlowState;
pub use summary::{signature, summary};
pub use timeline::{Timeline, TimelineEvent};
pub use waits::{Route, Silence, Silent, Survey, Verdict, Wait, Waits};

#[cfg(test)]
mod tests;
