//! One flow as a [`System`] for the search. Its state is one state of each service.
//!
//! The result of a step depends only on the state of its own service. So it runs once for each such state, however many interleavings pass
//! through that.

use std::collections::{BTreeSet, HashMap};

use replay::{Delivery, Flow};

use super::checks::Checks;
use super::database::Snapshot;
use super::interleaving::Interleaving;
use super::runner::{Ran, Refusal, Runner, name_of, substitute_call};
use super::search::{System, Taken};
use super::steps::{Action, History, Step, Steps};

/// A state of one service.
struct ServiceState {
    history: History,
    snapshot: Snapshot,
    /// The deliveries of the events that it has published.
    queues: Vec<Vec<Step>>,
    /// The failure of its last step. It then takes no further one.
    problem: Option<String>,
    /// Whether a duplicate of each of its deliveries was found to have no effect here.
    ignores_duplicates: bool,
}

/// The result of a step.
struct Transition {
    /// The service's next state.
    to: usize,
    published: Vec<usize>,
    delivery: Option<Delivery>,
}

pub(super) struct Explorer<'a> {
    runner: &'a mut Runner,
    checks: &'a Checks,
    captured: &'a Flow,
    steps: Steps,
    /// The most steps to run.
    budget: u64,
    /// The states of all services, beginning with the first of each.
    states: Vec<ServiceState>,
    /// The states without a problem, by their history and the digest of their database.
    known: HashMap<(History, String), usize>,
    transitions: HashMap<(usize, Action), Result<Transition, Refusal>>,
    /// Why some interleavings were not followed to their end.
    pub(super) cut_short: BTreeSet<String>,
}

impl<'a> Explorer<'a> {
    pub(super) async fn new(
        runner: &'a mut Runner,
        checks: &'a Checks,
        captured: &'a Flow,
        steps: Steps,
        budget: u64,
    ) -> anyhow::Result<Self> {
        let (mut snapshots, services) = (runner.begin(captured).await?, steps.services.clone());
        let (states, known, transitions, cut_short) = Default::default();
        let mut explorer = Self { runner, checks, captured, steps, budget, states, known, transitions, cut_short };
        for service in services {
            explorer.add_state(History::default(), snapshots.remove(&service).unwrap_or_default(), None);
        }
        Ok(explorer)
    }

    pub(super) fn start(&self) -> Vec<usize> {
        (0..self.steps.services.len()).collect()
    }

    /// Writes down a path that the search has taken.
    pub(super) fn interleaving(&self, path: &[Step]) -> anyhow::Result<Interleaving> {
        let (mut interleaving, mut state) = (Interleaving::new(self.captured), self.start());
        for &step in path {
            if let Ok(Transition { to, published, delivery }) = &self.transitions[&(state[step.service], step.action)] {
                interleaving.add(&self.steps, step, published, delivery.as_ref())?;
                state[step.service] = *to;
            }
        }
        let deliveries = state.iter().flat_map(|state| &self.states[*state].queues).flatten();
        deliveries.filter(|step| !path.contains(step)).for_each(|step| interleaving.add_pending(&self.steps, *step));
        Ok(interleaving)
    }

    fn add_state(&mut self, history: History, snapshot: Snapshot, problem: Option<String>) -> usize {
        let queues = self.steps.queues(&history);
        self.states.push(ServiceState { history, snapshot, queues, problem, ignores_duplicates: false });
        self.states.len() - 1
    }

    /// Runs a step on the real service.
    async fn run(&mut self, from: usize, step: Step) -> anyhow::Result<Result<Transition, Refusal>> {
        let (snapshot, taker, events) =
            (&self.states[from].snapshot, self.steps.taker(step), self.steps.events_of(step));
        let ran = if matches!(step.action, Action::Deliver { .. }) {
            self.runner.deliver(snapshot, taker, &events[0], substitute_call(self.captured, taker, &events[0])).await?
        } else {
            self.runner.redo(snapshot, events).await?
        };
        let Ran { snapshot, events, delivery, error } = match ran {
            Ok(ran) => ran,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let published: Vec<usize> = events.published.into_iter().map(|event| self.steps.add_event(event)).collect();
        let mut history = self.states[from].history.clone();
        history.done.insert(step.action);
        history.published.extend(&published);
        history.scheduled = events.scheduled.into_iter().map(|event| self.steps.add_event(event)).collect();
        let identity = (history.clone(), snapshot.digest.clone());
        let to = match (error, self.known.get(&identity)) {
            (Some(error), _) => self.add_state(history, snapshot, Some(self.problem(step, &error))),
            (None, Some(known)) => *known,
            (None, None) => {
                let problem = self.duplicate(&snapshot, step).await?;
                self.known.extend(problem.is_none().then_some((identity, self.states.len())));
                self.add_state(history, snapshot, problem)
            }
        };
        Ok(Ok(Transition { to, published, delivery }))
    }

    /// Repeats a delivery. A duplicate without an effect leaves the state as it is, so the interleavings after it need no search.
    async fn duplicate(&mut self, snapshot: &Snapshot, step: Step) -> anyhow::Result<Option<String>> {
        let Action::Deliver { event, .. } = step.action else { return Ok(None) };
        let effect = self.runner.duplicate(snapshot, self.steps.taker(step), &self.steps.events[event]).await?;
        Ok(effect.map(|effect| self.problem(step, &effect)))
    }

    /// Repeats each delivery after the flow's end.
    async fn late_duplicates(&mut self, state: &[usize]) -> anyhow::Result<Option<String>> {
        for (service, &number) in state.iter().enumerate() {
            let ServiceState { history, snapshot, ignores_duplicates: false, .. } = &self.states[number] else {
                continue;
            };
            let snapshot = snapshot.clone();
            for action in history.done.clone() {
                if let Some(problem) = self.duplicate(&snapshot, Step { action, service }).await? {
                    return Ok(Some(problem));
                }
            }
            self.states[number].ignores_duplicates = true;
        }
        Ok(None)
    }

    fn problem(&self, step: Step, error: &str) -> String {
        let (service, name) = self.steps.taker(step);
        format!("{service}/{name} fails on {}: {error}", name_of(&self.steps.events_of(step)[0]))
    }

    /// The steps that were tried in a state and did not happen.
    fn refusals(&self, state: &Vec<usize>) -> impl Iterator<Item = (Step, &Refusal)> {
        let refusal =
            |step: Step| Some((step, self.transitions.get(&(state[step.service], step.action))?.as_ref().err()?));
        System::steps(self, state).into_iter().filter_map(refusal)
    }

    /// The reasons why a flow that takes no further step here would go on in production.
    fn unfinished(&self, state: &Vec<usize>) -> Vec<String> {
        let calls =
            self.refusals(state).filter(|(_, refusal)| matches!(refusal, Refusal::NoCallResult)).map(|(step, _)| {
                let (service, name) = self.steps.taker(step);
                format!("the capture has no result of the outside call of {service}/{name}")
            });
        let waiting = state.iter().flat_map(|state| &self.states[*state].history.scheduled);
        calls.chain(waiting.map(|it| format!("{} recurs beyond --rounds", name_of(&self.steps.events[*it])))).collect()
    }
}

impl System for Explorer<'_> {
    type State = Vec<usize>;
    type Step = Step;

    fn service_of(step: Step) -> usize {
        step.service
    }

    fn steps(&self, state: &Vec<usize>) -> Vec<Step> {
        let services = || state.iter().map(|state| &self.states[*state]);
        let histories: Vec<&History> = services().map(|it| &it.history).collect();
        let mut steps = self.steps.possible(&histories, services().flat_map(|it| &it.queues));
        steps.retain(|step| self.states[state[step.service]].problem.is_none());
        steps
    }

    async fn take(&mut self, state: &Vec<usize>, step: Step) -> anyhow::Result<Taken<Vec<usize>>> {
        let key = (state[step.service], step.action);
        if !self.transitions.contains_key(&key) {
            if self.runner.steps_run >= self.budget {
                return Ok(Taken::OverBudget);
            }
            let transition = Box::pin(self.run(key.0, step)).await?;
            self.transitions.insert(key, transition);
        }
        let Ok(Transition { to, .. }) = self.transitions[&key] else { return Ok(Taken::Refused) };
        let mut next = state.clone();
        next[step.service] = to;
        Ok(Taken::To(next, self.states[to].problem.clone()))
    }

    async fn check(&mut self, state: &Vec<usize>, path: &[Step]) -> anyhow::Result<Vec<String>> {
        let mut problems: Vec<String> = state.iter().filter_map(|state| self.states[*state].problem.clone()).collect();
        if let Some((step, Refusal::Declined(why))) = self.refusals(state).next().filter(|_| path.is_empty()) {
            problems.push(self.problem(step, why));
        }
        if !problems.is_empty() {
            return Ok(problems);
        }
        let (flow, unfinished) = (self.interleaving(path)?.flow, self.unfinished(state));
        problems.extend(self.checks.repeated_end(&flow));
        problems.extend(Box::pin(self.late_duplicates(state)).await?);
        if unfinished.is_empty() {
            problems.extend(self.checks.declared(self.captured, &flow, &self.runner.services));
            for ((service, database), state) in self.runner.databases.iter_mut().zip(state) {
                problems.extend(self.checks.queries(service, database, &self.states[*state].snapshot, &flow).await?);
            }
        }
        self.cut_short.extend(unfinished);
        Ok(problems)
    }
}
