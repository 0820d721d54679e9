//! Tells how a flow has ended, or where it rests, for a tool that judges flows after running them.

use super::{Timeline, repeated_ends};
use crate::anomaly;
use crate::course::Course;
use crate::kinds::Kinds;

/// The part of a flow's course that its [`Timeline`] has only among other anomalies, or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ending {
    /// The events at which it rests until someone outside acts, `<domain>.<event>`.
    pub rests_at: Vec<String>,
    /// The anomaly that one round has different ends.
    pub different_ends: Option<String>,
    /// The anomalies that an end occurs too often.
    pub repeated_ends: Vec<String>,
}

impl Timeline {
    /// How it has ended, or where it rests. That is empty for a flow without a kind.
    pub fn ending(&self, kinds: &Kinds) -> Ending {
        let Some(kind) = self.kind_in(kinds) else { return Ending::default() };
        let course = Course::of(kind, self.flow_id, &self.events);
        let rests = course.rests.iter().filter(|_| !course.is_over());
        Ending {
            rests_at: rests.map(|at| self.events[*at].qualified_name().to_owned()).collect(),
            different_ends: anomaly::several_ends(&course.clash),
            repeated_ends: repeated_ends(kind, &self.events),
        }
    }
}
