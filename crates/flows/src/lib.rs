//! The state of a flow and why it has not finished, for `meshctl flows` and the observer.
//!
//! [`Timeline::of`] derives a flow from its events, the declared [`Kinds`] and the time. For an open flow, [`questions`]
//! says what to ask the services, and a [`Diagnoser`] turns their [`Evidence`] into a [`Cause`] for each open step. A step opens
//! once for each occurrence of its event, and [`Timeline::parts`] says which of those are open.
//! Nothing here does I/O or reads a clock.

mod alike;
mod anomaly;
mod blocker;
pub mod cause;
mod dead_letter;
mod event;
mod evidence;
mod heartbeat;
mod inquiry;
mod kinds;
mod lineage;
mod matching;
mod occurrence;
mod outline;
mod parts;
pub mod progress;
mod questions;
mod sagas;
mod scheduled;
mod since;
pub mod state;
pub mod summary;
pub mod timeline;
mod timeline_event;

pub use alike::fold_alike;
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
pub use since::Since;
pub use state::FlowState;
pub use summary::{signature, summary};
pub use timeline::{Timeline, TimelineEvent};

#[cfg(test)]
mod tests;
