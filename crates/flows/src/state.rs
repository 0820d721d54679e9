//! The state of a flow, from its events and its declaration alone.

use std::fmt;

use clap::ValueEnum;
use contracts::flow::Flow;
use envelope::Timestamp;
use serde::Serialize;

use super::kinds::Kind;
use super::progress::Expected;
use super::timeline_event::TimelineEvent;

/// The state of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum FlowState {
    /// A step is open, and none is late
    Running,
    /// The same, after a failure or a cancellation
    Compensating,
    /// A step is overdue
    Late,
    /// Its deadline has passed
    Stuck,
    /// It ended successfully
    Completed,
    /// It ended after a failure, and everything is compensated
    Cancelled,
    /// Its first event is not in the stream any more, or begins no declared flow
    Undeclared,
}

impl FlowState {
    /// Every state.
    pub const ALL: [Self; 7] = [
        Self::Running,
        Self::Compensating,
        Self::Late,
        Self::Stuck,
        Self::Completed,
        Self::Cancelled,
        Self::Undeclared,
    ];

    /// Its name in JSON, filters and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Compensating => "compensating",
            Self::Late => "late",
            Self::Stuck => "stuck",
            Self::Completed => "completed",
            Self::Cancelled => "cancelled",
            Self::Undeclared => "undeclared",
        }
    }

    /// Whether the flow still expects an event.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Running | Self::Compensating | Self::Late | Self::Stuck)
    }
}

impl fmt::Display for FlowState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The state at `now` of a flow with these events, open steps and terminal events.
pub(super) fn of(
    kind: Option<&Kind>,
    events: &[TimelineEvent],
    expected: &[Expected],
    ended_with: &[String],
    now: Timestamp,
) -> FlowState {
    let (Some(Kind { flow, setbacks, .. }), Some(first)) = (kind, events.first()) else { return FlowState::Undeclared };
    let is_set_back = events.iter().any(|event| setbacks.contains(event.qualified_name()));
    if expected.is_empty() && !ended_with.is_empty() {
        return if is_set_back { FlowState::Cancelled } else { FlowState::Completed };
    }
    if deadline_in_ms(flow, first.time, now).is_some_and(|left| left < 0) {
        FlowState::Stuck
    } else if expected.iter().any(|step| step.due_in_ms < 0) {
        FlowState::Late
    } else if is_set_back {
        FlowState::Compensating
    } else {
        FlowState::Running
    }
}

/// The time until the deadline of a flow that began at `started_at`; negative when it has passed.
pub(super) fn deadline_in_ms(flow: &Flow, started_at: Timestamp, now: Timestamp) -> Option<i64> {
    let deadline = i64::try_from(flow.deadline()?.as_millis()).ok()?;
    Some(deadline.saturating_sub(now.unix_millis() - started_at.unix_millis()))
}
