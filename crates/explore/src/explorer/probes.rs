//! Takes chosen steps from a point of the search, for the checks that try one particular interleaving.

use super::{Explorer, Halt};
use crate::search::{Choice, System, Taken};
use crate::steps::{Action, Step};

/// The most deliveries that one probe makes. Only a loop has more.
const DELIVERIES_MAX: usize = 200;

impl Explorer<'_> {
    /// The point before each step of a path, and the one at its end.
    pub(super) fn halts_along(&self, path: &[Choice<Step>]) -> Vec<Halt> {
        let mut halt = Halt { state: self.start(), path: Vec::new() };
        let mut halts = vec![halt.clone()];
        for (&(step, number), transition) in path.iter().zip(self.along(path)) {
            halt.state = self.after(&halt.state, step, transition);
            halt.path.push((step, number));
            halts.push(halt.clone());
        }
        halts
    }

    /// Moves `halt` on by one step, and returns whether that step has succeeded.
    pub(super) async fn advance(&mut self, halt: &mut Halt, (step, number): Choice<Step>) -> anyhow::Result<bool> {
        if let Taken::Stopped(_) = self.take(&halt.state, step).await? {
            return Ok(false);
        }
        let Some(transition) = self.outcomes_of(halt.state.services[step.service], step).get(number) else {
            return Ok(false);
        };
        halt.state = self.after(&halt.state, step, transition);
        halt.path.push((step, number));
        Ok(transition.outcome.as_ref().is_some_and(|outcome| outcome.problem.is_none()))
    }

    /// Makes the deliveries that `pick` chooses, with their usual outcomes, until it chooses none. Returns whether all succeeded.
    pub(super) async fn deliver(
        &mut self,
        halt: &mut Halt,
        pick: impl Fn(&Self, &Halt) -> Option<Step>,
    ) -> anyhow::Result<bool> {
        for _ in 0..DELIVERIES_MAX {
            let Some(step) = pick(self, halt) else { return Ok(true) };
            if !self.advance(halt, (step, 0)).await? {
                break;
            }
        }
        Ok(false)
    }

    /// Makes all deliveries in the usual order. Returns whether all succeeded.
    pub(super) async fn deliver_all(&mut self, halt: &mut Halt) -> anyhow::Result<bool> {
        self.deliver(halt, |this, halt| this.next_delivery(halt, |_| true)).await
    }

    /// The first wanted delivery that the guarantees allow.
    pub(super) fn next_delivery(&self, halt: &Halt, is_wanted: impl Fn(&Step) -> bool) -> Option<Step> {
        self.steps(&halt.state)
            .into_iter()
            .find(|step| matches!(step.action, Action::Deliver { .. }) && is_wanted(step))
    }

    /// Lets probes run although the search has spent `--budget`. They take few steps, and a check that lacked them would pass unseen.
    pub(crate) fn lift_budget(&mut self) {
        self.budget = u64::MAX;
    }
}
