//! Says what an open flow waits for, and whether anything can still move it.
//!
//! The waits follow from the flow's events, the catalogue, the roles and the services' replies. Declared steps add only
//! deadlines.

mod judge;
mod outside;
mod stalls;
mod survey;
mod text;
mod wait;

use protocol::explain::Scheduled;
use serde::Serialize;

use crate::diagnosis::{Cause, Diagnosis};
use crate::state::FlowState;

pub use stalls::Stalls;
pub use survey::{Silence, Survey};
pub use wait::{Route, Silent, Wait};

/// All that is known of why a flow is open.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Waits {
    /// The conclusion.
    pub verdict: Verdict,
    /// The state of the timeline, corrected by the evidence. A flow that is [stalled](Verdict::Stalled), or waits
    /// for a dead letter or a failed outbox row, is stuck before any deadline.
    pub state: FlowState,
    /// The waits, the main one first.
    pub waits: Vec<Wait>,
    /// The flow's scheduled events, for [`Timeline::expect_scheduled`](crate::Timeline::expect_scheduled).
    #[serde(skip)]
    pub scheduled: Vec<Scheduled>,
    #[serde(skip)]
    state_of_timeline: FlowState,
}

/// Whether a flow goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Verdict {
    /// It has finished, or is of no known kind.
    Closed,
    /// A delivery or an event is under way.
    Moving,
    /// It waits for a request, a scheduled event or a flow that it has started.
    Resting,
    /// It waits for something that needs a person, such as a dead letter or a stopped service.
    Blocked,
    /// It does not rest, and nothing is under way. This holds only if the flow has had no event since its timeline was
    /// read: see [`Waits::moved_on`].
    Stalled,
    /// The evidence does not decide it.
    Unknown,
}

impl Verdict {
    /// Its name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Moving => "moving",
            Self::Resting => "resting",
            Self::Blocked => "blocked",
            Self::Stalled => "stalled",
            Self::Unknown => "unknown",
        }
    }
}

impl Waits {
    /// Whether someone has to look at the flow: it is blocked, stalled or overdue.
    pub fn is_held_up(&self) -> bool {
        self.verdict == Verdict::Blocked || matches!(self.state, FlowState::Late | FlowState::Stuck)
    }

    /// The waits by which to group the flow with others, the main one first. The rest only add detail.
    pub fn causes(&self) -> Vec<&Wait> {
        let is_cause = |(at, wait): &(usize, &Wait)| *at == 0 || wait.diagnosis().is_some();
        self.waits.iter().enumerate().filter(is_cause).map(|(_, wait)| wait).collect()
    }

    /// The diagnoses among the waits.
    pub fn why(&self) -> Vec<Diagnosis> {
        self.waits.iter().filter_map(Wait::diagnosis).cloned().collect()
    }

    /// A line for each wait, with its notes indented below it. They may quote keys, so mask and escape them.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for wait in &self.waits {
            lines.push(wait.to_string());
            lines.extend(wait.notes().iter().map(|note| format!("  {note}")));
        }
        lines
    }

    /// Withdraws the verdict [`Verdict::Stalled`], because the flow has had an event, or has started a flow, since its
    /// timeline was read.
    ///
    /// The services answer after the stream was read. A handler may have run in between, and its event may have left
    /// the outbox. So read the stream on after the last reply, and call this for each flow that has moved.
    pub fn moved_on(&mut self) {
        self.withdraw_stall("the flow has moved on since it was read");
    }

    fn withdraw_stall(&mut self, why: &str) {
        if self.verdict != Verdict::Stalled {
            return;
        }
        self.verdict = Verdict::Moving;
        self.state = self.state_of_timeline;
        if let Some(wait) = self.waits.first_mut() {
            let cause = Cause::Unknown { missing: why.to_owned() };
            *wait = Wait::Delivery(Diagnosis::new(wait.service(), wait.expect().to_vec(), cause));
        }
    }
}
