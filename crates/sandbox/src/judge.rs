//! Evaluates a captured or replayed flow, and each flow that it has started, by the roles of their events and their declarations.

mod needs;

use capture::{Flow, Services};
use cli_base::clock;
use flows::progress::Expected;
use flows::sorted::Sorted;
use flows::timeline::Ending;
use flows::{Kinds, RecordedEvent, Timeline, display_name};
use project::Project;
use project::catalogue::Catalogue;
use sagamesh_contracts::Roles;
use sagamesh_contracts::flow::Flow as Declaration;
use uuid::Uuid;

use crate::teams::{Teams, events_of};
pub use needs::FlowKind;

/// How the [`state`](Judge::state) of a finished flow begins.
pub const FINISHED_WITH: &str = "finished with ";

/// The declarations by which flows are judged.
#[derive(Debug)]
pub struct Judge {
    /// The events that each service publishes and consumes.
    pub catalogue: Catalogue,
    /// The kinds of flows.
    pub kinds: Kinds,
    /// The other teams' services that the run lacks.
    pub teams: Teams,
    /// The kinds that have an end.
    ending_kinds: Vec<FlowKind>,
}

/// One of the flows whose events a [`Flow`] holds.
#[derive(Debug)]
pub struct Judged<'a> {
    /// The kind of flow by which it is judged.
    pub kind: &'a FlowKind,
    /// Its events, and the steps that it still waits for.
    pub timeline: Timeline,
    /// Where it rests, and whether its ends differ or repeat.
    pub ending: Ending,
    /// The flows that it has started.
    started: Vec<Uuid>,
    /// Whether it is the first one, about which a report is.
    is_main: bool,
    /// Whether another of the flows has started it.
    pub is_started: bool,
}

/// The flows of one run, beside those of its capture.
#[derive(Debug)]
pub struct Trial<'a> {
    /// The flows of the run, in the order in which they begin.
    pub flows: Vec<Judged<'a>>,
    captured: Vec<Judged<'a>>,
    catalogue: &'a Catalogue,
    running: &'a Services,
    /// Captured events of a service that is not running cannot adapt to a flow that takes another path, so the end may be missing.
    all_run: bool,
    /// Whether the run may wait for the answer of a team whose project is absent.
    pub awaits_team: bool,
}

impl Judge {
    /// A judge for the project's catalogue and roles.
    pub fn of(project: &Project) -> anyhow::Result<Self> {
        let catalogue = project.catalogue()?;
        let teams = Teams::of(project, &catalogue)?;
        Ok(Self { teams, ..Self::new(catalogue, &project.roles()?) })
    }

    /// A judge for every kind of flow that has an end, a step or an event at which it may rest.
    pub fn new(catalogue: Catalogue, roles: &Roles) -> Self {
        let kinds = Kinds::new(&catalogue.services, &catalogue.flows, [].into()).with_roles(roles);
        // A flow without an end can still be judged by where it rests.
        let can_be_judged =
            |flow: &&Declaration| !flow.terminal.is_empty() || !flow.steps.is_empty() || !roles.rests.is_empty();
        let with_ends = kinds.flows().filter(can_be_judged);
        let ending_kinds = with_ends.map(|flow| FlowKind::new(flow, &catalogue, kinds.graph())).collect();
        Self { catalogue, kinds, teams: Teams::default(), ending_kinds }
    }

    /// The flows that have a kind with an end, in the order in which they begin.
    pub fn flows(&self, flow: &Flow) -> Vec<Judged<'_>> {
        let mut sorted = Sorted::default();
        for (event, sequence) in flow.events.iter().zip(1..) {
            let metadata = event.metadata().clone();
            let event = RecordedEvent::from_parts(sequence, event.stored_at(), metadata, &event.raw().body);
            sorted.add(&self.kinds, event.without_body());
        }
        let judged = |(flow_id, events): (Uuid, Vec<RecordedEvent>)| {
            let timeline = Timeline::of(flow_id, events, &self.kinds, clock::now())?;
            let kind = self.ending_kinds.iter().find(|it| Some(&it.declaration.name) == timeline.kind.as_ref())?;
            let started = sorted.links.started(flow_id).iter().map(|link| link.flow_id).collect();
            Some(Judged {
                kind,
                ending: timeline.ending(&self.kinds),
                timeline,
                started,
                is_main: false,
                is_started: false,
            })
        };
        let mut flows = Vec::from_iter(sorted.flows.into_iter().filter_map(judged));
        flows.sort_by_key(|flow| flow.timeline.events.first().map(|event| event.stream_sequence));
        if let Some(first) = flows.first_mut() {
            first.is_main = true;
        }
        let started = Vec::from_iter(flows.iter().flat_map(|flow| flow.started.clone()));
        flows.iter_mut().for_each(|flow| flow.is_started = started.contains(&flow.timeline.flow_id));
        flows
    }

    /// Evaluates `flow`, which is a run of `captured` with the services in `running`.
    pub fn trial<'a>(&'a self, captured: &Flow, flow: &Flow, running: &'a Services) -> Trial<'a> {
        let awaits_team = !self.teams.awaited(&events_of(flow)).is_empty();
        let all_run = captured.events.iter().all(|event| running.contains_key(event.service()));
        Trial {
            flows: self.flows(flow),
            captured: self.flows(captured),
            catalogue: &self.catalogue,
            running,
            all_run,
            awaits_team,
        }
    }

    /// Summarises the flow's state in a few words; `None` if nothing says how it ends.
    pub fn state(&self, flow: &Flow) -> Option<String> {
        let Judged { timeline, .. } = self.flows(flow).into_iter().next()?;
        Some(if timeline.finished {
            format!("{FINISHED_WITH}{}", names(&timeline.ended_with, " and "))
        } else {
            "not finished".to_owned()
        })
    }

    /// Lists the reasons why a run that departs from its capture failed.
    pub fn problems(&self, captured: &Flow, replayed: &Flow, running: &Services) -> Vec<String> {
        let trial = self.trial(captured, replayed, running);
        let mut problems = failures(replayed);
        for flow in &trial.flows {
            let undos = trial.owed_undos(flow).into_iter().map(|(effect, undo)| not_undone(effect, undo));
            problems.extend(flow.named(trial.unfinished(flow).into_iter().chain(undos)));
        }
        problems
    }
}

impl Judged<'_> {
    /// Says which flow these problems are of, unless it is the main one.
    pub fn named(&self, problems: impl IntoIterator<Item = String>) -> Vec<String> {
        let which = if self.is_started { "started flow" } else { "flow" };
        let name = |problem| format!("in the {which} {}: {problem}", self.timeline.name());
        problems.into_iter().map(|problem| if self.is_main { problem } else { name(problem) }).collect()
    }

    /// Its open steps that are declared, and not only implied by an `undone_by`.
    pub fn open_steps(&self) -> impl Iterator<Item = &Expected> {
        self.timeline.expected.iter().filter(|open| self.declares(open))
    }

    fn declares(&self, open: &Expected) -> bool {
        let mut steps = self.kind.declaration.steps.iter().filter(|step| step.expect == open.expect);
        steps.any(|step| [&step.after].into_iter().chain(&step.given).eq(&open.because_of))
    }

    fn count(&self, event: &str) -> usize {
        self.timeline.events.iter().filter(|known| known.qualified_name() == event).count()
    }
}

impl<'a> Trial<'a> {
    /// The same flow as it was captured.
    pub fn as_captured(&self, flow: &Judged<'_>) -> Option<&Judged<'a>> {
        let is_same = |it: &&Judged<'_>| it.timeline.flow_id == flow.timeline.flow_id || it.is_main && flow.is_main;
        self.captured.iter().find(is_same)
    }

    /// Whether a flow may be open when nothing more happens, because it waits for someone outside.
    pub fn waits(&self, flow: &Judged<'_>) -> bool {
        let is_open = |flow: &Judged<'_>| flow.timeline.ended_with.is_empty();
        let waits_itself =
            |flow: &Judged<'_>| !flow.ending.rests_at.is_empty() || is_open(flow) && !self.must_end(flow);
        waits_itself(flow) || is_open(flow) && self.descendants(flow).into_iter().any(waits_itself)
    }

    /// Whether a flow that this one has started is open or rests.
    pub fn has_open_descendant(&self, flow: &Judged<'_>) -> bool {
        self.descendants(flow).into_iter().any(|it| it.timeline.ended_with.is_empty() || !it.ending.rests_at.is_empty())
    }

    /// A declaration, the capture or the catalogue has to show that the steps of a run can end a flow.
    fn must_end(&self, flow: &Judged<'_>) -> bool {
        flow.is_main && flow.kind.is_declared
            || self.as_captured(flow).is_some_and(|captured| !captured.timeline.ended_with.is_empty())
            || flow.kind.runs_unaided(self.catalogue, self.running, &[])
    }

    /// Whether a flow has no end, neither among its own events nor among those that its declaration expects of others.
    pub fn lacks_end(&self, flow: &Judged<'_>) -> bool {
        let is_ended_below = flow.kind.is_declared && self.is_answered_below(flow, &flow.kind.declaration.terminal);
        flow.timeline.ended_with.is_empty() && !is_ended_below
    }

    /// The steps that a flow has left open, and an end that it lacks or has in more than one way.
    pub fn unfinished(&self, flow: &Judged<'_>) -> Vec<String> {
        let mut problems = Vec::new();
        if !self.waits(flow) && !self.awaits_team {
            let steps = flow.open_steps().filter(|step| self.all_run || self.running.contains_key(&step.owner));
            problems.extend(steps.filter(|step| !self.is_answered_below(flow, &step.expect)).map(owed));
            if self.all_run && self.lacks_end(flow) {
                problems.push("it has no terminal event".to_owned());
            }
        }
        if self.all_run {
            problems.extend(flow.ending.different_ends.clone());
        }
        problems
    }

    /// The effects that a failed flow has left in place, each with its undo.
    pub fn owed_undos<'f>(&self, flow: &'f Judged<'_>) -> Vec<(&'f str, &'f str)> {
        let implied = flow.timeline.expected.iter().filter(|open| !flow.declares(open));
        let pairs = implied.filter_map(|open| Some((open.because_of.first()?.as_str(), open.expect.first()?.as_str())));
        pairs.filter(|(effect, undo)| self.must_undo(flow, effect, undo)).collect()
    }

    /// Whether a flow has to have an undo among its own events. A flow that it has started may do that work instead.
    pub fn must_undo(&self, flow: &Judged<'_>, effect: &str, undo: &str) -> bool {
        let takes_over = |started: &Judged<'_>| {
            started.count(undo) > started.count(effect) || is_another_kind(started, flow) && self.waits(started)
        };
        self.running.contains_key(Roles::owner(undo))
            && !self.waits(flow)
            && !self.descendants(flow).into_iter().any(takes_over)
    }

    /// A declaration may expect the events of another kind of flow, which this one starts.
    fn is_answered_below(&self, flow: &Judged<'_>, expected: &[String]) -> bool {
        let mut others = self.descendants(flow).into_iter().filter(|started| is_another_kind(started, flow));
        others.any(|started| expected.iter().any(|event| started.timeline.has(event)))
    }

    /// The flows that a flow has started, directly or through others.
    fn descendants(&self, flow: &Judged<'_>) -> Vec<&Judged<'a>> {
        let mut found: Vec<&Judged<'a>> = Vec::new();
        // A flow begins after the one that starts it, so one pass finds them all.
        for other in &self.flows {
            let is_started_by = |starter: &Judged<'_>| starter.started.contains(&other.timeline.flow_id);
            if is_started_by(flow) || found.iter().copied().any(is_started_by) {
                found.push(other);
            }
        }
        found
    }
}

fn is_another_kind(one: &Judged<'_>, other: &Judged<'_>) -> bool {
    one.timeline.kind != other.timeline.kind
}

/// The deliveries that failed, and the lack of any event.
pub fn failures(flow: &Flow) -> Vec<String> {
    let mut problems = Vec::new();
    for delivery in flow.deliveries.iter().filter(|delivery| delivery.ending.is_failure()) {
        let event = flow.events.iter().find(|event| event.occurrence() == delivery.event);
        let event = event.map(|event| event.metadata().event_type.to_string()).unwrap_or_default();
        let error = delivery.error.as_ref().map(|error| format!(": {error:?}")).unwrap_or_default();
        problems.push(format!("{}/{} with {event}: {delivery}{error}", delivery.service, delivery.subscriber));
    }
    if flow.events.is_empty() {
        problems.push("it has no event".to_owned());
    }
    problems
}

/// The display names of the events, joined by `word`, such as `" and "`.
pub fn names(events: &[String], word: &str) -> String {
    events.iter().map(|event| display_name(event)).collect::<Vec<_>>().join(word)
}

/// Says which service owes which events for an open step, and why.
pub fn owed(step: &Expected) -> String {
    format!("{} owes {}, because of {}", step.owner, names(&step.expect, " or "), names(&step.because_of, " and "))
}

/// Says that an effect lacks the event that undoes it.
pub fn not_undone(effect: &str, undo: &str) -> String {
    format!("{} is not undone by {}", display_name(effect), display_name(undo))
}
