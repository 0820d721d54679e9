//! Walks every distinct interleaving of a system's steps, depth first. No I/O of its own.
//!
//! Steps of different services are independent, because no two services share a database. Two interleavings are therefore distinct only if
//! some service takes its own steps in another sequence, or a step has another outcome. Three reductions leave the count exact:
//!
//! - Sleep sets leave out the interleavings that are not distinct.
//! - Interleavings that reach the same state share the walk from there.
//! - Persistent sets: while no step of the other services can lead to a step of some services, only those take steps. Which steps lead
//!   to which is learnt on the way, so the walk is repeated until it learns nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;

/// The most states that are remembered, at some 300 bytes each.
const STATES_MAX: usize = 1_000_000;
/// The most states that are visited once a failure is known, in search of a plainer one.
const AFTER_FAILURE_MAX: usize = 2_000;
/// The most steps of one interleaving. The walk recurses once for each.
const DEPTH_MAX: usize = 500;

/// A step, and the number of its outcome.
pub(crate) type Choice<Step> = (Step, usize);

/// What the steps that run the same code have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HandlerId {
    pub(crate) service: usize,
    /// Numbers the service's handlers.
    pub(crate) handler: usize,
}

/// Services that take steps. No path may return to a state, and no step may disable one of another service.
pub(crate) trait System {
    type State: Clone + Eq + Hash;
    type Step: Copy + Ord + Hash;

    fn handler_of(step: Self::Step) -> HandlerId;

    /// The steps that can be tried next.
    fn steps(&self, state: &Self::State) -> Vec<Self::Step>;

    /// The outcomes of a step, the usual one first; none if it cannot happen here. Each is a state, perhaps with a problem.
    async fn take(&mut self, state: &Self::State, step: Self::Step) -> anyhow::Result<Taken<Self::State>>;

    /// Judges a state in which nothing more can happen.
    async fn check(&mut self, state: &Self::State, path: &[Choice<Self::Step>]) -> anyhow::Result<Verdict>;

    /// The part of a path that its last step depends on.
    fn needed(&self, path: &[Choice<Self::Step>]) -> Vec<Choice<Self::Step>>;
}

/// The result of trying a step.
pub(crate) enum Taken<State> {
    To(Vec<(State, Option<String>)>),
    /// The step cannot run, and this limit ends the search.
    Stopped(&'static str),
}

/// How an interleaving ends.
#[derive(Debug, Clone)]
pub(crate) struct Verdict {
    /// A small number, by which interleavings are counted.
    pub(crate) ending: usize,
    pub(crate) problems: Vec<String>,
}

/// Numbers of distinct interleavings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Interleavings {
    pub(crate) by_ending: Vec<u64>,
    pub(crate) failed: u64,
}

/// The result of a search.
pub(crate) struct Searched<Step> {
    pub(crate) interleavings: Interleavings,
    /// The limit that ended the search early.
    pub(crate) ended_by: Option<String>,
    /// The plainest path that showed a problem, and its problems.
    pub(crate) failure: Option<(Vec<Choice<Step>>, Vec<String>)>,
}

/// A state, with the steps that are asleep in it: all interleavings that continue with one of them have been walked.
type Visit<S> = (<S as System>::State, Vec<<S as System>::Step>);

/// The kinds of steps that each kind was seen to enable.
#[derive(Default)]
struct Influence {
    direct: BTreeSet<(HandlerId, HandlerId)>,
    /// The services in which a step may lead to a step, also through others.
    reached: BTreeMap<HandlerId, BTreeSet<usize>>,
}

struct Search<'a, S: System> {
    system: &'a mut S,
    influence: Influence,
    visited: HashMap<Visit<S>, Interleavings>,
    /// The states that were visited since the first failure.
    after_failure: usize,
    path: Vec<Choice<S::Step>>,
    found: Searched<S::Step>,
    progress: &'a mut dyn FnMut(f64),
}

/// Walks all interleavings from `start`. `progress` gets an estimate from 0 to 1, which begins anew with each walk.
pub(crate) async fn search<S: System>(
    system: &mut S,
    start: S::State,
    progress: &mut dyn FnMut(f64),
) -> anyhow::Result<Searched<S::Step>> {
    let found = Searched { interleavings: Interleavings::default(), ended_by: None, failure: None };
    let (influence, visited, after_failure, path) = Default::default();
    let mut search = Search { system, influence, visited, after_failure, path, found, progress };
    loop {
        let known = search.influence.direct.len();
        let steps = search.system.steps(&start);
        let interleavings = search.visit((start.clone(), Vec::new()), steps, (0.0, 1.0)).await?;
        if search.found.ended_by.is_some() || search.influence.direct.len() == known {
            return Ok(Searched { interleavings, ..search.found });
        }
        search.visited.clear();
    }
}

impl Interleavings {
    pub(crate) fn all(&self) -> u64 {
        self.by_ending.iter().copied().fold(0, u64::saturating_add)
    }

    fn add(&mut self, other: &Self) {
        self.by_ending.resize(self.by_ending.len().max(other.by_ending.len()), 0);
        self.by_ending.iter_mut().zip(&other.by_ending).for_each(|(sum, count)| *sum = sum.saturating_add(*count));
        self.failed = self.failed.saturating_add(other.failed);
    }
}

impl Influence {
    fn learn(&mut self, cause: HandlerId, enabled: HandlerId) {
        let mut has_grown = self.direct.insert((cause, enabled));
        while std::mem::take(&mut has_grown) {
            for (cause, enabled) in &self.direct {
                let further = self.reached.get(enabled).cloned().unwrap_or_default();
                let reached = self.reached.entry(*cause).or_default();
                for service in further.into_iter().chain([enabled.service]) {
                    has_grown |= reached.insert(service);
                }
            }
        }
    }

    /// The sets of services to which the steps of no other service can lead, the smallest first.
    fn persistent_sets(&self, steps: &[HandlerId]) -> Vec<Vec<usize>> {
        let mut sets: Vec<Vec<usize>> = Vec::new();
        for service in BTreeSet::from_iter(steps.iter().map(|kind| kind.service)) {
            let mut set = vec![service];
            let feeds = |kind: &HandlerId, set: &[usize]| {
                !set.contains(&kind.service)
                    && self.reached.get(kind).is_some_and(|to| set.iter().any(|it| to.contains(it)))
            };
            while let Some(feeder) = steps.iter().find(|kind| feeds(kind, &set)) {
                set.push(feeder.service);
            }
            sets.push(set);
        }
        sets.sort_by_key(Vec::len);
        sets
    }
}

impl<S: System> Search<'_, S> {
    /// Counts the interleavings that continue from a state with these `possible` steps. They take the progress from `done` to
    /// `done + share`.
    async fn visit(
        &mut self,
        visit: Visit<S>,
        possible: Vec<S::Step>,
        (done, share): (f64, f64),
    ) -> anyhow::Result<Interleavings> {
        self.after_failure += usize::from(self.found.failure.is_some());
        if self.after_failure > AFTER_FAILURE_MAX {
            self.found.ended_by = Some("a failure".to_owned());
        } else if self.visited.len() >= STATES_MAX {
            self.found.ended_by = Some(format!("the limit of {STATES_MAX} states"));
        } else if self.path.len() >= DEPTH_MAX {
            self.found.ended_by = Some(format!("the limit of {DEPTH_MAX} steps in one interleaving"));
        }
        (self.progress)(done);
        let (state, asleep) = &visit;
        let mut walked = asleep.clone();
        let mut interleavings = Interleavings::default();
        for set in self.influence.persistent_sets(&Vec::from_iter(possible.iter().copied().map(S::handler_of))) {
            let is_in_set = |step: &S::Step| set.contains(&S::handler_of(*step).service);
            let steps = Vec::from_iter(possible.iter().copied().filter(|it| is_in_set(it) && !walked.contains(it)));
            let share = share / steps.len().max(1) as f64;
            for (step, number) in steps.into_iter().zip(0..) {
                // A step wakes those of its own service, whose results it may change.
                let mut asleep = walked.clone();
                asleep.retain(|other| S::handler_of(*other).service != S::handler_of(step).service);
                asleep.sort_unstable();
                let progress = (done + share * f64::from(number), share);
                if let Some(further) = self.follow((state, &possible), step, &asleep, progress).await? {
                    interleavings.add(&further);
                    walked.push(step);
                }
            }
            // A set all of whose steps are refused stands for no interleaving.
            if walked.iter().any(is_in_set) {
                break;
            }
        }
        if walked.is_empty() && self.found.ended_by.is_none() {
            let Verdict { ending, problems } = self.system.check(state, &self.path).await?;
            let by_ending = (0..=ending).map(|it| u64::from(it == ending)).collect();
            interleavings = Interleavings { by_ending, failed: u64::from(!problems.is_empty()) };
            if !problems.is_empty() {
                self.note(self.path.clone(), problems);
            }
        }
        self.visited.insert(visit, interleavings.clone());
        Ok(interleavings)
    }

    /// Counts the interleavings that continue with a step. None if it is not taken.
    async fn follow(
        &mut self,
        (state, possible): (&S::State, &[S::Step]),
        step: S::Step,
        asleep: &[S::Step],
        (done, share): (f64, f64),
    ) -> anyhow::Result<Option<Interleavings>> {
        if self.found.ended_by.is_some() {
            return Ok(None);
        }
        let outcomes = match self.system.take(state, step).await? {
            Taken::To(outcomes) => outcomes,
            Taken::Stopped(limit) => {
                self.found.ended_by = Some(limit.to_owned());
                return Ok(None);
            }
        };
        let mut interleavings = None;
        let share = share / outcomes.len().max(1) as f64;
        for (number, (next, problem)) in outcomes.into_iter().enumerate() {
            self.path.push((step, number));
            if let Some(problem) = problem {
                self.note(self.system.needed(&self.path), vec![problem]);
            }
            let steps = self.system.steps(&next);
            for enabled in steps.iter().filter(|it| !possible.contains(it)) {
                self.influence.learn(S::handler_of(step), S::handler_of(*enabled));
            }
            let visit = (next, asleep.to_vec());
            let sum = interleavings.get_or_insert_with(Interleavings::default);
            match self.visited.get(&visit) {
                Some(known) => sum.add(known),
                None => sum.add(&Box::pin(self.visit(visit, steps, (done + share * number as f64, share))).await?),
            }
            self.path.pop();
        }
        Ok(interleavings)
    }

    /// Keeps a failing path if it is the plainest so far: the shortest, and then that with the fewest unusual outcomes.
    fn note(&mut self, path: Vec<Choice<S::Step>>, problems: Vec<String>) {
        let size = |path: &[Choice<S::Step>]| (path.len(), path.iter().filter(|(_, outcome)| *outcome > 0).count());
        if self.found.failure.as_ref().is_none_or(|(known, _)| size(&path) < size(known)) {
            self.found.failure = Some((path, problems));
        }
    }
}

#[cfg(test)]
mod tests;
