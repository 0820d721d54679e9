//! Walks every distinct interleaving of a system's steps, depth first. No I/O of its own.
//!
//! Steps of different services are independent, because no two services share a database. Two interleavings are therefore distinct only if
//! some service takes its own steps in another sequence. Sleep sets leave out all others, and interleavings that reach the same state share
//! the walk from there.

use std::collections::HashMap;
use std::hash::Hash;

/// The most states that are remembered, at some 200 bytes each.
const STATES_MAX: usize = 1_000_000;
/// The most steps of one interleaving. The walk recurses once for each.
const DEPTH_MAX: usize = 500;

/// Services that take steps. All paths to one state must have the same length.
pub(super) trait System {
    type State: Clone + Eq + Hash;
    type Step: Copy + Ord + Hash;

    /// The service that takes a step.
    fn service_of(step: Self::Step) -> usize;

    /// The steps that can be tried next.
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;

    async fn take(&mut self, state: &Self::State, step: Self::Step) -> anyhow::Result<Taken<Self::State>>;

    /// The problems of a state in which nothing more can happen.
    async fn check(&mut self, state: &Self::State, path: &[Self::Step]) -> anyhow::Result<Vec<String>>;
}

/// The result of trying a step.
pub(super) enum Taken<State> {
    /// It led to this state, perhaps with a problem.
    To(State, Option<String>),
    /// It cannot happen in this state.
    Refused,
    OverBudget,
}

/// Numbers of distinct interleavings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Interleavings {
    pub(super) all: u64,
    pub(super) failed: u64,
}

/// The result of a search.
pub(super) struct Searched<Step> {
    pub(super) interleavings: Interleavings,
    /// The limit that ended the search early.
    pub(super) ended_by: Option<String>,
    /// The shortest path that shows a problem, and its problems.
    pub(super) failure: Option<(Vec<Step>, Vec<String>)>,
}

/// A state, with the steps that are asleep in it: all interleavings that continue with one of them have been walked.
type Visit<S> = (<S as System>::State, Vec<<S as System>::Step>);

struct Search<'a, S: System> {
    system: &'a mut S,
    visited: HashMap<Visit<S>, Interleavings>,
    path: Vec<S::Step>,
    found: Searched<S::Step>,
    progress: &'a mut dyn FnMut(f64),
}

/// Walks all interleavings from `start`. `progress` gets an estimate from 0 to 1.
pub(super) async fn search<S: System>(
    system: &mut S,
    start: S::State,
    progress: &mut dyn FnMut(f64),
) -> anyhow::Result<Searched<S::Step>> {
    let found = Searched { interleavings: Interleavings::default(), ended_by: None, failure: None };
    let mut search = Search { system, visited: HashMap::new(), path: Vec::new(), found, progress };
    let interleavings = search.visit((start, Vec::new()), 0.0, 1.0).await?;
    Ok(Searched { interleavings, ..search.found })
}

impl<S: System> Search<'_, S> {
    /// Counts the interleavings that continue from a state. They take the progress from `done` to `done + share`.
    async fn visit(&mut self, visit: Visit<S>, done: f64, share: f64) -> anyhow::Result<Interleavings> {
        if let Some(interleavings) = self.visited.get(&visit) {
            return Ok(*interleavings);
        }
        if self.visited.len() >= STATES_MAX {
            self.found.ended_by = Some(format!("the limit of {STATES_MAX} states"));
        } else if self.path.len() >= DEPTH_MAX {
            self.found.ended_by = Some(format!("the limit of {DEPTH_MAX} steps in one order"));
        }
        (self.progress)(done);
        let (state, mut walked, mut interleavings) = (&visit.0, visit.1.clone(), Interleavings::default());
        let steps: Vec<S::Step> = self.system.steps(state).into_iter().filter(|step| !walked.contains(step)).collect();
        let share = share / steps.len().max(1) as f64;
        for (step, number) in steps.into_iter().zip(0..) {
            if self.found.ended_by.is_some() {
                break;
            }
            match self.system.take(state, step).await? {
                Taken::To(next, problem) => {
                    self.path.push(step);
                    self.note(Vec::from_iter(problem));
                    // A step wakes those of its own service, whose results it may change.
                    let mut asleep = walked.clone();
                    asleep.retain(|other| S::service_of(*other) != S::service_of(step));
                    asleep.sort_unstable();
                    let further = Box::pin(self.visit((next, asleep), done + share * f64::from(number), share)).await?;
                    self.path.pop();
                    interleavings.all = interleavings.all.saturating_add(further.all);
                    interleavings.failed = interleavings.failed.saturating_add(further.failed);
                    walked.push(step);
                }
                Taken::Refused => {}
                Taken::OverBudget => self.found.ended_by = Some("--budget".to_owned()),
            }
        }
        if walked.is_empty() && self.found.ended_by.is_none() {
            let problems = self.system.check(state, &self.path).await?;
            interleavings = Interleavings { all: 1, failed: u64::from(!problems.is_empty()) };
            self.note(problems);
        }
        self.visited.insert(visit, interleavings);
        Ok(interleavings)
    }

    /// Keeps the current path if it has problems and is the shortest such.
    fn note(&mut self, problems: Vec<String>) {
        if !problems.is_empty() && self.found.failure.as_ref().is_none_or(|(path, _)| self.path.len() < path.len()) {
            self.found.failure = Some((self.path.clone(), problems));
        }
    }
}

#[cfg(test)]
mod tests;
