//! The state of a flow and why it has not finished, for `meshctl flows` and the observer.
//!
//! This crate is a part of `meshctl` and the observer, and has no stable interface of its own.
//!
//! [`Timeline::of`] derives a flow from its events, the [`Kinds`] and the time. A [`Survey`] says what to ask the
//! services, and turns their replies into the [`Waits`] of each flow. Declared steps only add deadlines and name parts:
//! a step opens once for each occurrence of its event, and [`Timeline::parts`] says which of those are open. Nothing
//! here opens a connection or reads the time of day.
//!
//! # Matching answers to parts
//!
//! | the answer | closes |
//! |---|---|
//! | has the key of a part, such as `order:seller` | that part; if several have the key, the one that it descends from, else the oldest |
//! | has another key, and descends from a part | that part |
//! | has the key of a part that this step did not open | nothing |
//! | has the flow's own key, and is an end, the one result of a join, or an alternative from another service than the one that owes the step | all parts |
//! | names no part by key or by cause | the oldest open part, and the report says "presumably" |
//!
//! Parts that share a key are told apart only by cause, so a join's result may be mistaken for one answer.
//! `Step::after_all::<E>()` declares a join that opens once. `after::<PayoutSent>().given::<OrderCancelled>()` opens once for
//! each payout; if both events are per part, they are paired by key or by cause.

pub mod acts;
mod alike;
mod anomaly;
mod blocker;
mod causes;
mod course;
mod dead_letter;
pub mod diagnosis;
mod event;
mod evidence;
pub mod graph;
mod heartbeat;
pub mod index;
mod inquiry;
mod kinds;
mod lineage;
pub mod links;
mod matching;
mod occurrence;
pub mod operator;
mod outline;
mod outlook;
mod parts;
pub mod progress;
mod questions;
mod sagas;
mod scheduled;
mod settlement;
mod since;
pub mod sorted;
pub mod state;
pub mod summary;
pub mod timeline;
mod timeline_event;
mod waits;

pub use alike::{fold_alike, fold_rounds};
pub use blocker::{BlockedDelivery, Blockers};
pub use dead_letter::is_dead_letter;
pub use diagnosis::{Diagnoser, Diagnosis};
pub use event::{ROUTE_PROBED, RecordedEvent, display_name, raw_message};
pub use evidence::{Evidence, Unpublished};
pub use heartbeat::{Handler, Heartbeat, Retry};
pub use kinds::Kinds;
pub use occurrence::NewerVersion;
pub use outline::Outline;
pub use outlook::{Outlook, Outlooks};
pub use parts::{OpenPart, Parts, Tally};
pub use progress::Expected;
pub use protocol::explain::{Blocked, Blocker, Delivered, Scheduled};
pub use questions::questions;
pub use sagas::saga_question;
pub use settlement::LastDeliveries;
pub use since::Since;
pub use state::FlowState;
pub use summary::{signature, summary};
pub use timeline::{Timeline, TimelineEvent};
pub use waits::Stalls;
pub use waits::{Route, Silence, Silent, Survey, Verdict, Wait, Waits};

#[cfg(test)]
mod tests;
