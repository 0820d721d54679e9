//! Captured flows, and their replay.
//!
//! This crate is a part of the runtime and `meshctl`, and has no stable interface of its own.
//!
//! A [`Capture`] is read from a [`file`](mod@file). [`run`] takes each of its flows through a [`Sandbox`], one transaction at a
//! time, and [`compare`] reports where the result first differs. `meshctl replay` provides a sandbox of real processes;
//! `sagamesh::testing` provides one of a single service without a broker. [`protocol`] has the requests that both send to a
//! service.

pub mod builds;
mod capture;
pub mod clock;
mod compare;
pub mod erasure;
mod escape;
mod event;
mod expectation;
pub mod file;
pub mod give_up;
mod missing;
mod notes;
mod order;
pub mod personal;
pub mod protocol;
mod pseudonyms;
mod report;
mod run;
pub mod secrets;
pub mod silent;
pub mod state;
mod varying;
pub mod writes;

pub use capture::{Capture, Delivery, Ending, Flow, Gap, GapCause, Header, Turn};
pub use compare::{Difference, compare, is_same_error, varying_fields};
pub use event::StoredEvent;
pub use missing::Missing;
pub use notes::{FailedDelivery, Notes};
pub use order::{publishing_turn, turns};
pub use pseudonyms::{Pseudonyms, StandIns};
pub use report::{FlowReport, Row};
pub use run::{Mutations, Options, Replayed, RunError, Sandbox, Services, import, inputs, run};

#[cfg(test)]
mod samples;
