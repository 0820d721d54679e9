//! The state of a flow and why it has not finished, for `meshctl flows` and the observer.
//!
//! [`Timeline::of`] derives a flow from its events, the declared [`Kinds`] and the time. For an open flow, [`questions`]
//! says what to ask the services, and [`cause::explain`] turns their [`Evidence`] into a [`Cause`] for each open step.
//! Nothing here does I/O or reads a clock.

mod anomaly;
pub mod cause;
mod event;
mod evidence;
mod heartbeat;
mod kinds;
mod occurrence;
mod outline;
pub mod progress;
mod questions;
mod sagas;
mod scheduled;
mod since;
pub mod state;
pub mod summary;
pub mod timeline;
mod timeline_event;

pub use cause::{Cause, Why};
pub use control::explain::{Delivered, Scheduled};
pub use event::{ROUTE_PROBED, RecordedEvent, display_name, raw_message};
pub use evidence::{Evidence, Unpublished};
pub use heartbeat::{Handler, Heartbeat, Retry};
pub use kinds::Kinds;
pub use occurrence::NewerVersion;
pub use outline::Outline;
pub use progress::Expected;
pub use questions::questions;
pub use sagas::saga_question;
pub use since::Since;
pub use state::FlowState;
pub use summary::{signature, summary};
pub use timeline::{Timeline, TimelineEvent};
