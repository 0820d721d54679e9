//! Judges the states in which nothing more can happen, and notes what the search has reached.

use std::collections::{BTreeMap, BTreeSet};

use capture::Flow;
use flows::graph::Reactions;
use sandbox::judge::{Judged, Trial, names};

use super::{Explorer, Halt, State};
use crate::checklist::Check;
use crate::checks::{Problem, Undone, problems_of};
use crate::events::{first_versions, name_of};
use crate::executor::StepResult;
use crate::finding::Finding;
use crate::rollback::ROLLBACK;
use crate::run::Named;
use crate::runner::DUPLICATE;
use crate::search::{Choice, System, Verdict};
use crate::settings::{FILE, declaration};
use crate::steps::Step;

const LACKS_ROWS: &str = "if that request needs rows from a route that is not recorded, such as an upload, give them with --load SERVICE=FILE.sql";

/// The endings, events and subscribers that any interleaving of a flow got to.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    /// The endings in words, by the numbers that verdicts have.
    pub(crate) endings: Vec<String>,
    /// The terminal events, as `<domain>.<event>`.
    pub(crate) ends: BTreeSet<String>,
    /// The events that were published, likewise.
    pub(crate) events: BTreeSet<String>,
    /// The subscribers that ran, as `<service>/<name>`.
    pub(crate) subscribers: BTreeSet<String>,
    /// For each subscriber with an outside call, what stays open while that keeps failing.
    pub(crate) left_open: BTreeMap<String, BTreeSet<String>>,
    /// For each such subscriber, the scheduled events that then wait behind it, in a flow that has not ended.
    pub(crate) blocked_deadlines: BTreeMap<String, BTreeSet<String>>,
    /// The subscribers with an outside call of which no result is known.
    pub(crate) lacks_result: BTreeSet<String>,
    /// The scheduled events that would have fired again, by their names for people.
    pub(crate) recurring: BTreeSet<String>,
    /// The events that were scheduled, as `<domain>.<event>`.
    pub(crate) scheduled: BTreeSet<String>,
    /// For each event, those that its subscribers were seen to publish. The catalogue only says what they may publish.
    pub(crate) reactions: Reactions,
    /// The tables that were written, each with its service.
    pub(crate) tables: BTreeSet<(String, String)>,
    /// Whether some interleaving ran to its end, with nothing scheduled and no call failing.
    pub(crate) has_whole_order: bool,
    /// The checks that some interleaving has failed.
    pub(crate) failed_checks: BTreeSet<Check>,
    /// The undos that had the key of none of their effects, each with the first such interleaving.
    unpaired_undos: BTreeMap<String, Halt>,
    /// Whether some interleaving had more than one flow.
    pub(crate) has_several_flows: bool,
    /// In how many ways the interleavings differ in their requests, call results and events.
    pub(crate) distinct_outcomes: u64,
}

/// The end of an interleaving that has passed the checks.
pub(crate) struct End {
    pub(crate) halt: Halt,
    pub(crate) undone: Undone,
    /// The keys of its flows.
    pub(crate) flow_keys: Vec<String>,
}

impl Reached {
    pub(super) fn add(&mut self, StepResult { task, published, changed, .. }: &StepResult) {
        let names = || published.iter().map(|event| event.metadata().event_type.qualified_name());
        self.tables.extend(changed.iter().map(|table| (task.service.clone(), table.clone())));
        if task.is_delivery {
            self.reactions.entry(Named::of(&task.events[0]).name).or_default().extend(names());
        }
        if task.is_delivery {
            self.subscribers.insert(format!("{}/{}", task.service, task.name));
        }
        self.events.extend(names());
    }

    fn verdict(&mut self, ending: String, problems: Vec<Problem>) -> Verdict {
        self.failed_checks.extend(problems.iter().map(|problem| problem.check));
        let number = self.endings.iter().position(|known| *known == ending).unwrap_or_else(|| {
            self.endings.push(ending);
            self.endings.len() - 1
        });
        Verdict { ending: number, problems: problems.into_iter().map(|problem| problem.text).collect() }
    }

    /// Why some interleavings were not followed to their end.
    pub(crate) fn cut_short(&self) -> BTreeSet<String> {
        let calls = self
            .lacks_result
            .iter()
            .map(|it| format!("no capture and no explore.json has a result of the call of {it}"));
        calls.chain(self.recurring.iter().map(|event| format!("{event} recurs beyond --rounds"))).collect()
    }
}

/// The check that has found this problem of a step.
fn check_of_step(problem: &str) -> Check {
    if problem.contains(ROLLBACK) {
        Check::Rollbacks
    } else if problem.contains(DUPLICATE) {
        Check::Duplicates
    } else {
        Check::Handlers
    }
}

impl Explorer<'_> {
    pub(super) async fn judge(&mut self, state: &State, path: &[Choice<Step>]) -> anyhow::Result<Verdict> {
        let of_step = |text: String| Problem { check: check_of_step(&text), text };
        let mut problems = Vec::from_iter(self.failed_steps(state).into_iter().map(of_step));
        if let Some(refusal) = self.declined(state).filter(|_| path.is_empty()) {
            problems.extend(problems_of(Check::Handlers, [refusal, LACKS_ROWS.to_owned()]));
        }
        if !problems.is_empty() {
            return Ok(self.reached.verdict("a step fails".to_owned(), problems));
        }
        let flow = self.interleaving(path).flow;
        let checks = self.checks;
        let running = self.executor.runner.services.clone();
        let trial = checks.judge.trial(self.captured, &flow, &running);
        let services = || state.services.iter().map(|state| &self.states[*state]);
        let failing = Vec::from_iter(services().flat_map(|it| &it.history.failing).map(|step| self.taker(*step)));
        let waiting =
            Vec::from_iter(self.scheduled(state).map(|(_, event)| name_of(&self.executor.steps.events[event])));
        let ends = trial.flows.first().map(|main| main.timeline.ended_with.clone()).unwrap_or_default();
        let mut ending = describe(&trial);
        problems.extend(checks.miscounted(self.captured, &flow, &trial));
        let violation = state.dependencies.violation(&checks.before, &Vec::from_iter(first_versions(&flow.events)));
        problems.extend(problems_of(Check::Before, violation.map(|violation| violation.problem)));
        if !waiting.is_empty() || failing.iter().any(|it| self.reached.lacks_result.contains(it)) {
            ending += ", cut short";
        } else if failing.is_empty() {
            self.reached.has_whole_order = true;
            problems.extend(checks.declared(&flow, &trial));
            problems.extend(problems_of(Check::Sql, self.queries(state, &flow).await?));
        } else {
            ending += ", while a call keeps failing";
        }
        if let [caller] = &failing[..] {
            if ends.is_empty() {
                self.note_blocked_deadlines(state, caller);
            }
            let open = self.reached.left_open.entry(caller.clone()).or_default();
            if ends.is_empty() {
                open.insert("it has no terminal event".to_owned());
            }
            open.extend(checks.declared(&flow, &trial).into_iter().map(|problem| problem.text));
        }
        if problems.is_empty() && failing.is_empty() {
            self.ends.push(End {
                halt: Halt { state: state.clone(), path: path.to_vec() },
                undone: if waiting.is_empty() { checks.undone(&flow, &trial) } else { Undone::No },
                flow_keys: checks.flow_keys(&flow),
            });
        }
        for undo in checks.effects.unpaired(self.captured, &flow) {
            self.reached
                .unpaired_undos
                .entry(undo)
                .or_insert_with(|| Halt { state: state.clone(), path: path.to_vec() });
        }
        self.reached.has_several_flows |= trial.flows.len() > 1;
        self.reached.recurring.extend(waiting);
        self.reached.ends.extend(ends);
        Ok(self.reached.verdict(ending, problems))
    }

    /// Notes the scheduled events that have fired and are not delivered, in a last state in which only the call of `caller` fails.
    fn note_blocked_deadlines(&mut self, state: &State, caller: &str) {
        // Such a call stays open for lack of a result, even if it can give up.
        if self.reached.lacks_result.contains(caller) {
            return;
        }
        for step in &state.pending {
            let event = &self.executor.steps.events_of(*step)[0];
            if event.is_scheduled() && self.taker(*step) != caller {
                self.reached.blocked_deadlines.entry(caller.to_owned()).or_default().insert(name_of(event));
            }
        }
    }

    /// Asks of each undo that had the key of none of its effects whether that is a fault.
    pub(crate) fn find_unpaired_undos(&self) -> Vec<Finding> {
        let finding = |(undo, halt): (&String, &Halt)| {
            let problem =
                format!("cannot tell whether {} should have the key of its effect", flows::display_name(undo));
            let line = declaration("same_key", undo, true);
            let remedy = format!("if it should, add {line} to {FILE}, and otherwise the same with false");
            Finding { is_certain: false, ..self.finding_at(Check::Undos, problem, remedy, halt) }
        };
        self.reached.unpaired_undos.iter().map(finding).collect()
    }

    /// The ends of the interleavings that have passed the checks, the shortest first.
    pub(crate) fn take_ends(&mut self) -> Vec<End> {
        let mut ends = std::mem::take(&mut self.ends);
        ends.sort_by_key(|end| end.halt.path.len());
        ends
    }

    /// If a failing path breaks a rule of sequence only in principle, rearranges its independent steps so that the timeline shows it.
    pub(crate) fn clearest(&self, path: Vec<Choice<Step>>) -> Vec<Choice<Step>> {
        let transitions = self.along(&path);
        let state =
            path.iter().zip(&transitions).fold(self.start(), |state, ((step, _), it)| self.after(&state, *step, it));
        let flow = self.interleaving(&path).flow;
        let violation =
            state.dependencies.violation(&self.checks.before, &Vec::from_iter(first_versions(&flow.events)));
        let is_too_early = |event: &usize| {
            violation.as_ref().is_some_and(|it| it.too_early == self.executor.steps.events[*event].occurrence())
        };
        let Some(last) = transitions.iter().position(|it| it.published.iter().any(is_too_early)) else { return path };
        let first = self.needed(&path[..=last]);
        first.iter().chain(path.iter().filter(|choice| !first.contains(choice))).copied().collect()
    }

    /// The first request that is turned down in a state.
    fn declined(&self, state: &State) -> Option<String> {
        self.steps(state).into_iter().find_map(|step| {
            let outcomes = self.executor.known(self.states[state.services[step.service]].content, step)?;
            Some(self.executor.problem(step, outcomes.declined.as_ref()?))
        })
    }

    async fn queries(&mut self, state: &State, flow: &Flow) -> anyhow::Result<Vec<String>> {
        let mut problems = Vec::new();
        for ((service, database), state) in self.executor.runner.databases.iter_mut().zip(&state.services) {
            let snapshot = &self.executor.contents[self.states[*state].content].snapshot;
            problems.extend(self.checks.queries(service, database, snapshot, flow).await?);
        }
        Ok(problems)
    }
}

/// How the main flow has ended, and in which ways those that it has started.
fn describe(trial: &Trial<'_>) -> String {
    const NO_END: &str = "no terminal event";
    let ending = |flow: &Judged<'_>| match (&flow.ending.rests_at[..], &flow.timeline.ended_with[..]) {
        ([.., rest], _) => format!("rests at {}", flows::display_name(rest)),
        ([], []) => NO_END.to_owned(),
        ([], ends) => names(ends, " and "),
    };
    let Some((main, started)) = trial.flows.split_first() else { return NO_END.to_owned() };
    let which = if started.iter().all(|flow| flow.is_started) { "started" } else { "other" };
    let started = BTreeSet::from_iter(started.iter().map(ending));
    if started.is_empty() {
        return ending(main);
    }
    format!("{} ({which} flows: {})", ending(main), Vec::from_iter(started).join(", "))
}
