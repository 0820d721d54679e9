//! The state of a flow, from its events and its declaration alone.

use std::fmt;

use clap::ValueEnum;
use envelope::Timestamp;
use serde::Serialize;

use super::course::Course;
use super::kinds::FlowKind;
use super::progress::Expected;
use super::timeline_event::TimelineEvent;

/// The state of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum FlowState {
    /// It is open, and nothing is late
    Running,
    /// The same, after a failure or a cancellation
    Compensating,
    /// A step is overdue
    Late,
    /// Its deadline has passed, it waits for a dead letter, or nothing can move it
    Stuck,
    /// It ended successfully
    Completed,
    /// It ended after a failure, and everything is compensated
    Cancelled,
    /// Its first event is not in the stream any more, or is no entry event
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

/// The state at `now` of a flow with these events and open steps.
pub(super) fn of(
    kind: &FlowKind,
    course: &Course,
    events: &[TimelineEvent],
    expected: &[Expected],
    now: Timestamp,
) -> FlowState {
    let is_set_back = course.is_set_back(kind, events);
    if expected.is_empty() && course.is_over() {
        return if is_set_back { FlowState::Cancelled } else { FlowState::Completed };
    }
    let is_late = expected.iter().any(|step| step.due_in_ms < 0);
    let is_past_deadline = deadline_in_ms(kind, course, events, now).is_some_and(|left| left < 0);
    // A flow that has ended may get a refund long after its deadline, and has the time of that step for it.
    if is_past_deadline && (is_late || course.ends.is_empty()) {
        FlowState::Stuck
    } else if is_late {
        FlowState::Late
    } else if is_set_back {
        FlowState::Compensating
    } else {
        FlowState::Running
    }
}

/// The time until the deadline of a flow's latest round; negative when it has passed.
pub(super) fn deadline_in_ms(
    kind: &FlowKind,
    course: &Course,
    events: &[TimelineEvent],
    now: Timestamp,
) -> Option<i64> {
    let deadline = i64::try_from(kind.flow.deadline()?.as_millis()).ok()?;
    Some(deadline.saturating_sub(now.unix_millis() - events.get(course.round)?.time.unix_millis()))
}
