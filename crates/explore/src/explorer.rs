//! One flow as a [`System`] for the search. Its state is one state of each service, and the deliveries that are not made yet.

mod columns;
mod deadlines;
mod early;
mod ends;
mod outcomes;
mod plans;
mod probes;
mod rerun;
mod standstills;
mod waits;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use capture::Flow;

use crate::calls::is_give_up;
use crate::checks::Checks;
use crate::database::Snapshot;
use crate::events::Ids;
use crate::executor::{Executor, StepResult};
use crate::interleaving::{Interleaving, Trace};
use crate::precedence::StreamOrder;
use crate::rows::{Tables, Values};
use crate::runner::{Runner, Snapshots};
use crate::search::{Choice, HandlerId, System, Taken, Verdict};
use crate::sequence::Dependencies;
use crate::steps::{Action, History, Step, Steps};
use columns::Columns;
pub(crate) use ends::{End, Reached};
pub(crate) use plans::{Plan, Planned, Plans};
pub(crate) use rerun::run_as_planned;
pub(crate) use standstills::Standstills;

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
    dependencies: Dependencies,
}

/// A state, and a path to it.
#[derive(Debug, Clone)]
pub(crate) struct Halt {
    state: State,
    pub(crate) path: Vec<Choice<Step>>,
}

/// The steps that a search takes.
enum Mode {
    All,
    /// Only deliveries. The states in which they end are collected, and not judged.
    Deliveries(Vec<Halt>),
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
    outcome: Option<Rc<StepResult>>,
}

pub(crate) struct Explorer<'a> {
    executor: Executor<'a>,
    checks: &'a Checks,
    captured: &'a Flow,
    budget: u64,
    /// The states of all services, beginning with the first of each.
    states: Vec<ServiceState>,
    numbers: HashMap<ServiceState, usize>,
    transitions: BTreeMap<(usize, Step), Vec<Transition>>,
    /// The requests that were accepted and published nothing. The search tries them again later, and [`early`] follows them.
    silent: BTreeMap<(usize, Step), Transition>,
    mode: Mode,
    verdicts: HashMap<State, Verdict>,
    /// The ends of the interleavings that have passed the checks, for the comparison of their rows.
    ends: Vec<End>,
    values: Values,
    tables: Tables,
    columns: Columns,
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
        steps.await_questions(captured, &checks.answers);
        let start = Vec::from_iter(steps.services.iter().map(|it| start.get(it).cloned().unwrap_or_default()));
        let states = (0..start.len()).map(|content| ServiceState { content, ..ServiceState::default() }).collect();
        let mut values = Values::default();
        start.iter().flat_map(Snapshot::texts).for_each(|text| values.add_given(text));
        for event in steps.input_events() {
            values.add_given(&event.metadata().key);
            values.add_given(&String::from_utf8_lossy(&event.raw().body));
        }
        Self {
            executor: Executor::new(runner, (checks, captured), steps, start),
            checks,
            captured,
            budget,
            states,
            numbers: HashMap::new(),
            transitions: BTreeMap::new(),
            silent: BTreeMap::new(),
            mode: Mode::All,
            verdicts: HashMap::new(),
            ends: Vec::new(),
            values,
            tables: Tables::default(),
            columns: Columns::default(),
            reached: Reached::default(),
        }
    }

    pub(crate) fn start(&self) -> State {
        let services = (0..self.executor.steps.services.len()).collect();
        State { services, pending: Vec::new(), order: StreamOrder::default(), dependencies: Dependencies::default() }
    }

    /// The services in which `mesh.key_order` has ruled out an interleaving.
    pub(crate) fn narrowed(&self) -> BTreeSet<String> {
        self.executor.steps.narrowed()
    }

    /// Whether some step was rolled back, and left nothing.
    pub(crate) fn has_clean_rollback(&self) -> bool {
        self.executor.has_clean_rollback
    }

    /// Writes down a path that the search has taken.
    pub(crate) fn interleaving(&self, path: &[Choice<Step>]) -> Interleaving {
        let mut interleaving = Interleaving::new(self.captured);
        let mut state = self.start();
        let steps = &self.executor.steps;
        for (&(step, _), transition) in path.iter().zip(self.along(path)) {
            interleaving.add(steps, step, &transition.published, transition.outcome.as_deref());
            state = self.after(&state, step, transition);
        }
        state.pending.iter().for_each(|step| interleaving.add_pending(steps, *step));
        interleaving
    }

    pub(crate) fn trace(&self, path: &[Choice<Step>]) -> Trace {
        path.iter().copied().zip(self.along(path).into_iter().map(|it| self.events_left(it))).collect()
    }

    /// Takes the steps of another explorer's path. None if they come to differ.
    pub(crate) async fn follow(&mut self, trace: &Trace) -> anyhow::Result<Option<Halt>> {
        let mut state = self.start();
        let mut path = Vec::new();
        let mut own = HashMap::new();
        for ((step, number), events) in trace {
            let mut step = *step;
            if let Action::Deliver { event, .. } | Action::Fire { event } = &mut step.action {
                let Some(same) = own.get(event) else { return Ok(None) };
                *event = *same;
            }
            if !self.steps(&state).contains(&step) || matches!(self.take(&state, step).await?, Taken::Stopped(_)) {
                return Ok(None);
            }
            let Some(transition) = self.outcomes_of(state.services[step.service], step).get(*number) else {
                return Ok(None);
            };
            let left = self.events_left(transition);
            if left.len() != events.len() {
                return Ok(None);
            }
            own.extend(events.iter().copied().zip(left));
            state = self.after(&state, step, transition);
            path.push((step, *number));
        }
        Ok(Some(Halt { state, path }))
    }

    /// The problems of a state in which a step has failed, or in which nothing more can happen.
    pub(crate) async fn problems_at(&mut self, Halt { state, path }: &Halt) -> anyhow::Result<Vec<String>> {
        let mut has_ended = true;
        if self.failed_steps(state).is_empty() {
            for step in self.steps(state) {
                has_ended &= matches!(self.take(state, step).await?, Taken::To(outcomes) if outcomes.is_empty());
            }
        }
        Ok(if has_ended { self.check(state, path).await?.problems } else { Vec::new() })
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

    /// The transitions of a step that was taken from this state of its service.
    fn outcomes_of(&self, from: usize, step: Step) -> &[Transition] {
        match self.silent.get(&(from, step)) {
            Some(silent) => std::slice::from_ref(silent),
            None => &self.transitions[&(from, step)],
        }
    }

    fn along(&self, path: &[Choice<Step>]) -> Vec<&Transition> {
        let mut states = self.start().services;
        let transition = |&(step, number): &Choice<Step>| {
            let transition = &self.outcomes_of(states[step.service], step)[number];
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

    fn transition(&mut self, from: usize, step: Step, outcome: &Rc<StepResult>) -> anyhow::Result<Transition> {
        let mut history = self.states[from].history.clone();
        let events = &mut self.executor.steps.events;
        let published = if outcome.keeps_ids || matches!(step.action, Action::Input(_)) {
            outcome.published.iter().map(|event| events.add(event.clone())).collect()
        } else {
            events.add_shared(&outcome.published, &history.published)?
        };
        if !outcome.task.is_delivery {
            history.done.insert(step.action);
        }
        history.published.extend(published.iter().map(|event| events.gist(*event)));
        history.scheduled.clone_from(&self.executor.contents[outcome.to].scheduled);
        self.reached.add(outcome);
        self.reached
            .scheduled
            .extend(history.scheduled.iter().map(|it| events[*it].metadata().event_type.qualified_name()));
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
        if let Some(outcome) = &outcomes.silent {
            let transition = self.transition(from, step, outcome)?;
            self.silent.insert((from, step), transition);
        }
        let transitions = outcomes.all.iter().map(|outcome| self.transition(from, step, outcome));
        let mut transitions = transitions.collect::<anyhow::Result<Vec<_>>>()?;
        let gives_up = |outcome: &Rc<StepResult>| outcome.task.call.as_ref().is_some_and(is_give_up);
        let lacks_result = outcomes.all.iter().all(gives_up);
        // Two failing calls leave open what each of them does.
        let may_keep_failing = state.history.failing.is_empty() && !outcomes.all.iter().any(gives_up);
        if outcomes.calls_outside && (may_keep_failing || lacks_result) {
            let mut state = state;
            state.history.failing.push(step);
            state.history.failing.sort_unstable();
            if lacks_result {
                self.reached.lacks_result.insert(self.taker(step));
            }
            transitions.push(Transition {
                to: self.number_of(state),
                published: vec![],
                deliveries: vec![],
                outcome: None,
            });
        }
        Ok(Some(transitions))
    }

    /// The scheduled events of a state, each with its service.
    fn scheduled(&self, state: &State) -> impl Iterator<Item = (usize, usize)> {
        let histories = state.services.iter().map(|state| &self.states[*state].history).enumerate();
        histories.flat_map(|(service, history)| history.scheduled.iter().map(move |event| (service, *event)))
    }

    /// The subscriber of a step and the result of its outside call, without generated values. None if it makes no call.
    fn call_of(&self, StepResult { task, .. }: &StepResult) -> Option<String> {
        let result = self.values.text(&capture::state::to_json(task.call.as_ref()?));
        Some(format!(
            "{}/{} {} {result}",
            task.service,
            task.name,
            self.values.without_ids(&task.events[0].metadata().key)
        ))
    }

    /// `<service>/<name>`.
    fn taker(&self, step: Step) -> String {
        let (service, name) = self.executor.steps.taker(step);
        format!("{service}/{name}")
    }

    fn after(&self, state: &State, step: Step, transition: &Transition) -> State {
        let steps = &self.executor.steps;
        let mut next = state.clone();
        next.services[step.service] = transition.to;
        next.pending.retain(|pending| *pending != step || transition.outcome.is_none());
        next.pending.extend(&transition.deliveries);
        next.pending.sort_unstable();
        next.order = state.order.after(steps, step, &transition.published, &next.pending);
        if !self.checks.before.is_empty() {
            let published = Vec::from_iter(transition.published.iter().map(|event| &steps.events[*event]));
            next.dependencies.add_step(&self.checks.before, step.service, &steps.causes(step), &published);
        }
        next
    }
}

impl System for Explorer<'_> {
    type State = State;
    type Step = Step;

    fn handler_of(Step { action, service }: Step) -> HandlerId {
        let handler = match action {
            Action::Fire { .. } => 0,
            Action::Input(input) => 1 + 2 * input,
            Action::Deliver { subscriber, .. } => 2 + 2 * subscriber,
        };
        HandlerId { service, handler }
    }

    fn steps(&self, state: &State) -> Vec<Step> {
        let histories = Vec::from_iter(state.services.iter().map(|state| &self.states[*state].history));
        let mut steps = self.executor.steps.possible(&histories, &state.pending, &state.order);
        steps.retain(|step| matches!(self.mode, Mode::All) || matches!(step.action, Action::Deliver { .. }));
        steps
    }

    async fn take(&mut self, state: &State, step: Step) -> anyhow::Result<Taken<State>> {
        if self.executor.runner.status.is_interrupted() {
            return Ok(Taken::Stopped("an interrupt"));
        }
        let key = (state.services[step.service], step);
        if !self.transitions.contains_key(&key) {
            let Some(transitions) = Box::pin(self.transitions(key.0, step)).await? else {
                return Ok(Taken::Stopped("--budget"));
            };
            self.transitions.insert(key, transitions);
        }
        // A failing step is left to the full search, which reports it.
        let problem = |it: &Transition| self.states[it.to].problem.clone().filter(|_| matches!(self.mode, Mode::All));
        let outcome = |it: &Transition| (self.after(state, step, it), problem(it));
        Ok(Taken::To(self.transitions[&key].iter().map(outcome).collect()))
    }

    async fn check(&mut self, state: &State, path: &[Choice<Step>]) -> anyhow::Result<Verdict> {
        if let Mode::Deliveries(halts) = &mut self.mode {
            halts.push(Halt { state: state.clone(), path: path.to_vec() });
            return Ok(Verdict { ending: 0, problems: Vec::new() });
        }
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
