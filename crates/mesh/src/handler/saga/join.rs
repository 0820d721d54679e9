//! A join: the value in a saga's state that counts the answers of its parts. No I/O.

use std::collections::BTreeSet;

use anyhow::anyhow;
use serde::{Deserialize, Serialize};

use crate::handler::failure::Failure;

/// The most parts of a [`Join`]. Each answer loads and saves the whole state, so the work grows with the square of the parts.
pub const PARTS_MAX: usize = 1_000;

/// Waits for several parts, as a field of a [saga](macro@crate::saga)'s state. `P` names a part.
///
/// Each method returns a [`Decision`] for the step to act on. The join completes when every part is done, and fails at a refusal
/// or a cancellation. A failed join has each part that is done undone once, also one that answers afterwards.
///
/// | case | result |
/// |---|---|
/// | no parts | [`start`](Self::start) completes it |
/// | a part that is given twice | it counts once |
/// | a repeated answer | nothing |
/// | a part that is both done and refused | both count: an open join fails, and the part is undone |
/// | an answer of an unknown part | it is reported in [`Decision::unknown`], and neither counted nor undone |
/// | an answer before [`start`](Self::start) | it is kept, and counts then |
///
/// # Examples
/// ```
/// let mut join: sagamesh::Join = sagamesh::Join::of(["flight", "hotel", "car"]);
/// assert!(!join.done("hotel").completed);
///
/// let decision = join.refused("flight");
/// assert!(decision.failed && decision.undo == ["hotel"]);
/// assert_eq!(join.done("car").undo, ["car"]);
/// ```
#[doc = include_str!("join.md")]
// The sets are sorted, so that neither the stored form nor a decision depends on the order of earlier answers. Recovery may redo
// those in another order, and must then publish the same events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join<P: Ord = String> {
    status: Status,
    /// The parts without an answer; `None` until the parts are given.
    waiting: Option<BTreeSet<P>>,
    done: BTreeSet<P>,
    refused: BTreeSet<P>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Open,
    Completed,
    Failed,
}

/// The consequences of one call of a [`Join`]. No later call repeats them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "a join reports each decision only once"]
#[non_exhaustive]
pub struct Decision<P = String> {
    /// The parts to ask for an answer. Only [`Join::start`] has any, and none if the join has failed.
    pub ask: Vec<P>,
    /// All parts are done as of this call.
    pub completed: bool,
    /// The join has failed with this call.
    pub failed: bool,
    /// The parts to undo.
    pub undo: Vec<P>,
    /// The parts that answered, and that the join was not given.
    pub unknown: Vec<P>,
}

impl<P> Default for Decision<P> {
    fn default() -> Self {
        Self { ask: Vec::new(), completed: false, failed: false, undo: Vec::new(), unknown: Vec::new() }
    }
}

impl<P: PartialEq> Decision<P> {
    /// Whether `part` is to be undone.
    pub fn undoes(&self, part: impl Into<P>) -> bool {
        self.undo.contains(&part.into())
    }
}

/// A join that gets its parts later, from [`Join::start`].
impl<P: Ord> Default for Join<P> {
    fn default() -> Self {
        Self { status: Status::Open, waiting: None, done: BTreeSet::new(), refused: BTreeSet::new() }
    }
}

impl<P: Ord + Clone> Join<P> {
    /// A join whose parts are always the same, for a saga's default state. It needs no [`start`](Self::start).
    #[must_use]
    pub fn of<const N: usize>(parts: [impl Into<P>; N]) -> Self {
        const { assert!(N > 0 && N <= PARTS_MAX, "`Join::of` takes 1 to 1,000 parts") };
        Self { waiting: Some(parts.into_iter().map(Into::into).collect()), ..Self::default() }
    }

    /// Gives the join its parts. Giving the same ones again does nothing.
    ///
    /// # Errors
    /// A rejection for more than 1,000 parts, or if the join has other parts already.
    pub fn start(&mut self, parts: impl IntoIterator<Item: Into<P>>) -> Result<Decision<P>, Failure> {
        let parts: BTreeSet<P> = parts.into_iter().map(Into::into).collect();
        if parts.len() > PARTS_MAX {
            let count = parts.len();
            let remedy = "split them into groups, with a saga key for each";
            return Err(Failure::Reject(anyhow!("the join has {count} parts, and the limit is {PARTS_MAX}: {remedy}")));
        }
        if self.waiting.is_some() {
            if parts != self.parts() {
                return Err(Failure::Reject(anyhow!("the join has other parts already: use a second join for these")));
            }
            return Ok(Decision::default());
        }
        let answered = &self.done | &self.refused;
        self.waiting = Some(&parts - &answered);
        self.done.retain(|part| parts.contains(part));
        self.refused.retain(|part| parts.contains(part));
        let decision = match self.status {
            Status::Failed => Decision { undo: self.to_undo(), ..Decision::default() },
            _ if self.refused.is_empty() => Decision { ask: self.waiting().cloned().collect(), ..self.complete() },
            _ => self.cancel(),
        };
        Ok(Decision { unknown: answered.difference(&parts).cloned().collect(), ..decision })
    }

    /// Notes that a part has succeeded.
    pub fn done(&mut self, part: impl Into<P>) -> Decision<P> {
        let part = part.into();
        if !self.accept(&part) {
            return Decision { unknown: vec![part], ..Decision::default() };
        }
        match (self.done.insert(part.clone()) && self.waiting.is_some(), self.status) {
            (true, Status::Failed) => Decision { undo: vec![part], ..Decision::default() },
            (true, _) => self.complete(),
            (false, _) => Decision::default(),
        }
    }

    /// Notes that a part has refused, which fails the join unless it has ended.
    pub fn refused(&mut self, part: impl Into<P>) -> Decision<P> {
        let part = part.into();
        if !self.accept(&part) {
            return Decision { unknown: vec![part], ..Decision::default() };
        }
        self.refused.insert(part);
        if self.waiting.is_some() { self.cancel() } else { Decision::default() }
    }

    /// Fails the join unless it has ended, as for a deadline or a cancellation that may come too late.
    pub fn cancel(&mut self) -> Decision<P> {
        if self.has_completed() { Decision::default() } else { self.compensate() }
    }

    /// Fails the join even if it has completed, as when a later stage of the saga has failed.
    pub fn compensate(&mut self) -> Decision<P> {
        if std::mem::replace(&mut self.status, Status::Failed) == Status::Failed {
            return Decision::default();
        }
        Decision { failed: true, undo: self.to_undo(), ..Decision::default() }
    }

    /// Whether all parts are done, and the join was not compensated.
    #[must_use]
    pub fn has_completed(&self) -> bool {
        self.status == Status::Completed
    }

    /// Whether it was refused, cancelled or compensated.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.status == Status::Failed
    }

    /// Whether it has completed or failed. Parts of a failed join may still answer.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.status != Status::Open
    }

    /// The parts that it was given; none before that.
    #[must_use]
    pub fn parts(&self) -> BTreeSet<P> {
        self.waiting.iter().flat_map(|waiting| [waiting, &self.done, &self.refused]).flatten().cloned().collect()
    }

    /// The parts that have not answered, in ascending order.
    pub fn waiting(&self) -> impl Iterator<Item = &P> {
        self.waiting.iter().flatten()
    }

    /// Stops waiting for a part. Returns false if it is known not to be one.
    fn accept(&mut self, part: &P) -> bool {
        let is_awaited = self.waiting.as_mut().is_none_or(|waiting| waiting.remove(part));
        is_awaited || self.done.contains(part) || self.refused.contains(part)
    }

    /// Completes an open join that has its parts, if none is left.
    fn complete(&mut self) -> Decision<P> {
        let completed = self.waiting().next().is_none();
        if completed {
            self.status = Status::Completed;
        }
        Decision { completed, ..Decision::default() }
    }

    /// Before the parts are given, an answer may be that of an unknown part.
    fn to_undo(&self) -> Vec<P> {
        if self.waiting.is_some() { self.done.iter().cloned().collect() } else { Vec::new() }
    }
}
