//! One flow as a [`System`] for the search. Its state is one state of each service, and the deliveries that are not made yet.

mod ends;
mod plans;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use replay::Flow;

use crate::checks::Checks;
use crate::events::Ids;
use crate::executor::{Executor, Outcome};
use crate::interleaving::Interleaving;
use crate::precedence::StreamOrder;
use crate::runner::{Runner, Snapshots};
use crate::search::{Choice, Kind, System, Taken, Verdict};
use crate::steps::{Action, History, Step, Steps};
pub(crate) use ends::Reached;
pub(crate) use plans::{Plan, Planned, Plans};

/// The bounds of a search.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// The most steps to run.
    pub(crate) budget: u64,
    /// How often the scheduled events of one type and key fire in an interleaving.
    pub(crate) rounds: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct State {
    services: Vec<usize>,
    /// Sorted.
    pending: Vec<Step>,
    order: StreamOrder,
}

/// A state of one service.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct ServiceState {
    content: usize,
    history: History,
    /// The failure of its last step. It then takes no further one.
    problem: Option<String>,
}

/// One outcome of a step, from one state of its service.
struct Transition {
    /// The service's next state.
    to: usize,
    published: Vec<usize>,
    /// The deliveries of those.
    deliveries: Vec<Step>,
    /// None where the step's outside call keeps failing.
    outcome: Option<Rc<Outcome>>,
}

/// A failing path in terms that another explorer of the flow can follow: each step with the events that it left.
pub(crate) type Trace = Vec<(Choice<Step>, Vec<usize>)>;

pub(crate) struct Explorer<'a> {
    executor: Executor<'a>,
    checks: &'a Checks,
    captured: &'a Flow,
    budget: u64,
    /// The states of all services, beginning with the first of each.
    states: Vec<ServiceState>,
    numbers: HashMap<ServiceState, usize>,
    transitions: BTreeMap<(usize, Step), Vec<Transition>>,
    /// Whether no scheduled event falls due and no further request comes, which shows where the flow stalls.
    is_undisturbed: bool,
    verdicts: HashMap<State, Verdict>,
    pub(crate) reached: Reached,
}

impl<'a> Explorer<'a> {
    /// `start` has the databases with the flow's state.
    pub(crate) fn new(
        runner: &'a mut Runner,
        checks: &'a Checks,
        (captured, start): (&'a Flow, &Snapshots),
        Limits { budget, rounds }: Limits,
        ids: Ids,
    ) -> Self {
        let mut steps = Steps::new(captured, &runner.services, &checks.judge.catalogue.actions(), rounds, ids);
        steps.keep_key_orders(&runner.key_orders);
        let start = Vec::from_iter(steps.services.iter().map(|it| start.get(it).cloned().unwrap_or_default()));
        let states = (0..start.len()).map(|content| ServiceState { content, ..ServiceState::default() }).collect();
        let executor = Executor::new(runner, (&checks.calls, captured), steps, start);
        let (numbers, transitions, is_undisturbed, verdicts, reached) = Default::default();
        Self { executor, checks, captured, budget, states, numbers, transitions, is_undisturbed, verdicts, reached }
    }

    pub(crate) fn start(&self) -> State {
        let services = (0..self.executor.steps.services.len()).collect();
        State { services, pending: Vec::new(), order: StreamOrder::default() }
    }

    /// The services in which `mesh.key_order` has ruled out an order.
    pub(crate) fn narrowed(&self) -> BTreeSet<String> {
        self.executor.steps.narrowed()
    }

    /// From now on only the first request and the deliveries are steps, and only a stall is a problem.
    pub(crate) fn leave_undisturbed(&mut self) {
        self.is_undisturbed = true;
        self.verdicts.clear();
    }

    /// Writes down a path that the search has taken.
    pub(crate) fn interleaving(&self, path: &[Choice<Step>]) -> Interleaving {
        let (mut interleaving, mut state) = (Interleaving::new(self.captured), self.start());
        let steps = &self.executor.steps;
        for (&(step, _), transition) in path.iter().zip(self.along(path)) {
            interleaving.add(steps, step, &transition.published, transition.outcome.as_deref());
            state = state.after(steps, step, transition);
        }
        state.pending.iter().for_each(|step| interleaving.add_pending(steps, *step));
        interleaving
    }

    pub(crate) fn trace(&self, path: &[Choice<Step>]) -> Trace {
        path.iter().copied().zip(self.along(path).into_iter().map(|it| self.events_left(it))).collect()
    }

    /// Takes the steps of another explorer's path. Returns its own path and the problems at its end, unless it comes to differ.
    pub(crate) async fn follow(&mut self, trace: &Trace) -> anyhow::Result<Option<(Vec<Choice<Step>>, Vec<String>)>> {
        let (mut state, mut path, mut own) = (self.start(), Vec::new(), HashMap::new());
        for ((step, number), events) in trace {
            let mut step = *step;
            if let Action::Deliver { event, .. } | Action::Fire { event } = &mut step.action {
                let Some(same) = own.get(event) else { return Ok(None) };
                *event = *same;
            }
            if !self.steps(&state).contains(&step) || matches!(self.take(&state, step).await?, Taken::OverBudget) {
                return Ok(None);
            }
            let Some(transition) = self.transitions[&(state.services[step.service], step)].get(*number) else {
                return Ok(None);
            };
            own.extend(events.iter().copied().zip(self.events_left(transition)));
            state = state.after(&self.executor.steps, step, transition);
            path.push((step, *number));
        }
        let mut has_ended = true;
        if self.failed_steps(&state).is_empty() {
            for step in self.steps(&state) {
                has_ended &= matches!(self.take(&state, step).await?, Taken::To(outcomes) if outcomes.is_empty());
            }
        }
        let problems = if has_ended { self.check(&state, &path).await?.problems } else { Vec::new() };
        Ok((!problems.is_empty()).then_some((path, problems)))
    }

    /// Takes the usual steps until only deadlines are left, and returns the databases.
    pub(crate) async fn run_once(&mut self) -> anyhow::Result<Snapshots> {
        let mut state = self.start();
        'steps: loop {
            for step in self.steps(&state).into_iter().filter(|step| !matches!(step.action, Action::Fire { .. })) {
                if let Taken::To(mut outcomes) = self.take(&state, step).await?
                    && !outcomes.is_empty()
                {
                    state = outcomes.swap_remove(0).0;
                    continue 'steps;
                }
            }
            let snapshot = |state: &usize| self.executor.contents[self.states[*state].content].snapshot.clone();
            return Ok(self.executor.steps.services.iter().cloned().zip(state.services.iter().map(snapshot)).collect());
        }
    }

    fn along(&self, path: &[Choice<Step>]) -> Vec<&Transition> {
        let mut states = self.start().services;
        let transition = |&(step, number): &Choice<Step>| {
            let transition = &self.transitions[&(states[step.service], step)][number];
            states[step.service] = transition.to;
            transition
        };
        path.iter().map(transition).collect()
    }

    fn events_left(&self, transition: &Transition) -> Vec<usize> {
        [&transition.published[..], &self.states[transition.to].history.scheduled].concat()
    }

    fn failed_steps(&self, state: &State) -> Vec<String> {
        state.services.iter().filter_map(|state| self.states[*state].problem.clone()).collect()
    }

    fn number_of(&mut self, state: ServiceState) -> usize {
        *self.numbers.entry(state).or_insert_with_key(|state| {
            self.states.push(state.clone());
            self.states.len() - 1
        })
    }

    fn transition(&mut self, from: usize, step: Step, outcome: &Rc<Outcome>) -> anyhow::Result<Transition> {
        let (mut history, events) = (self.states[from].history.clone(), &mut self.executor.steps.events);
        let published = if outcome.keeps_ids || matches!(step.action, Action::Input(_)) {
            outcome.published.iter().map(|event| events.add(event.clone())).collect()
        } else {
            events.add_shared(&outcome.published, &history.published)?
        };
        history.done.extend((!outcome.task.is_delivery).then_some(step.action));
        history.published.extend(published.iter().map(|event| events.gist(*event)));
        history.scheduled.clone_from(&self.executor.contents[outcome.to].scheduled);
        self.reached.add(outcome);
        let to = self.number_of(ServiceState { content: outcome.to, history, problem: outcome.problem.clone() });
        let deliveries = self.executor.steps.deliveries(&published);
        Ok(Transition { to, published, deliveries, outcome: Some(outcome.clone()) })
    }

    /// The transitions of a step. None if it would have to run, and the budget is spent.
    async fn transitions(&mut self, from: usize, step: Step) -> anyhow::Result<Option<Vec<Transition>>> {
        let state = self.states[from].clone();
        let outcomes = match self.executor.known(state.content, step) {
            _ if state.problem.is_some() => return Ok(Some(Vec::new())),
            Some(outcomes) => outcomes,
            None if self.executor.runner.steps_run >= self.budget => return Ok(None),
            None => self.executor.run(state.content, step).await?,
        };
        let transitions = outcomes.all.iter().map(|outcome| self.transition(from, step, outcome));
        let mut transitions = transitions.collect::<anyhow::Result<Vec<_>>>()?;
        // Two failing calls leave open what each of them does.
        if outcomes.calls_outside && (state.history.failing.is_empty() || transitions.is_empty()) {
            let mut state = state;
            state.history.failing.push(step);
            state.history.failing.sort_unstable();
            self.reached.lacks_result.extend(transitions.is_empty().then(|| self.taker(step)));
            transitions.push(Transition {
                to: self.number_of(state),
                published: vec![],
                deliveries: vec![],
                outcome: None,
            });
        }
        Ok(Some(transitions))
    }

    /// `<service>/<name>`.
    fn taker(&self, step: Step) -> String {
        let (service, name) = self.executor.steps.taker(step);
        format!("{service}/{name}")
    }
}

impl State {
    fn after(&self, steps: &Steps, step: Step, transition: &Transition) -> Self {
        let mut next = self.clone();
        next.services[step.service] = transition.to;
        next.pending.retain(|pending| *pending != step || transition.outcome.is_none());
        next.pending.extend(&transition.deliveries);
        next.pending.sort_unstable();
        next.order = self.order.after(steps, step, &transition.published, &next.pending);
        next
    }
}

impl System for Explorer<'_> {
    type State = State;
    type Step = Step;

    fn kind_of(Step { action, service }: Step) -> Kind {
        match action {
            Action::Fire { .. } => (service, 0),
            Action::Input(input) => (service, 1 + 2 * input),
            Action::Deliver { subscriber, .. } => (service, 2 + 2 * subscriber),
        }
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let histories = Vec::from_iter(state.services.iter().map(|state| &self.states[*state].history));
        let mut steps = self.executor.steps.possible(&histories, &state.pending, &state.order);
        steps.retain(|step| !self.is_undisturbed || matches!(step.action, Action::Deliver { .. } | Action::Input(0)));
        steps
    }

    async fn take(&mut self, state: &State, step: Step) -> anyhow::Result<Taken<State>> {
        let key = (state.services[step.service], step);
        if !self.transitions.contains_key(&key) {
            let Some(transitions) = Box::pin(self.transitions(key.0, step)).await? else {
                return Ok(Taken::OverBudget);
            };
            self.transitions.insert(key, transitions);
        }
        let outcome =
            |it: &Transition| (state.after(&self.executor.steps, step, it), self.states[it.to].problem.clone());
        Ok(Taken::To(self.transitions[&key].iter().map(outcome).collect()))
    }

    async fn check(&mut self, state: &State, path: &[Choice<Step>]) -> anyhow::Result<Verdict> {
        if !self.verdicts.contains_key(state) {
            let verdict = Box::pin(self.judge(state, path)).await?;
            self.verdicts.insert(state.clone(), verdict);
        }
        Ok(self.verdicts[state].clone())
    }

    fn needed(&self, path: &[Choice<Step>]) -> Vec<Choice<Step>> {
        let mut needed: Vec<Choice<Step>> = Vec::new();
        for (&(step, number), transition) in path.iter().zip(self.along(path)).rev() {
            let depends = |(later, _): &Choice<Step>| {
                later.service == step.service || self.executor.steps.follows(*later, step, &transition.published)
            };
            if needed.is_empty() || needed.iter().any(depends) {
                needed.insert(0, (step, number));
            }
        }
        needed
    }
}
