//! The result of a demo's requests, for the shop's demo and for any project's.

use uuid::Uuid;

pub(crate) struct DemoRun<R> {
    pub(crate) report: R,
    /// Whether every flow ended as it should.
    pub(crate) passed: bool,
    pub(crate) flows: Vec<Uuid>,
    /// The flow to capture and replay.
    pub(crate) to_replay: Option<Uuid>,
}
