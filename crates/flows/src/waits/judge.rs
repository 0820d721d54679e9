//! Turns what the services have reported about one flow into its waits and its verdict.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use envelope::Timestamp;
use protocol::explain::{Blocker, OpenJoin, Scheduled};

use super::outside::Outside;
use super::wait::{Silent, Wait};
use super::{Verdict, Waits};
use crate::blocker::Blockers;
use crate::course::Course;
use crate::diagnosis::{Cause, Diagnoser, Diagnosis, Examined};
use crate::event::{any_of, service_of};
use crate::evidence::Unpublished;
use crate::kinds::{FlowKind, Kinds};
use crate::lineage::Lineage;
use crate::links::Link;
use crate::parts::Parts;
use crate::progress::{Expected, Progress};
use crate::state::FlowState;
use crate::timeline::Timeline;

/// A scheduled event that is overdue by more than this is held back, and not merely slowed by load.
const SCHEDULED_GRACE_MS: i64 = 60_000;

/// The knowledge that all flows of a survey share.
pub(super) struct Judge<'a> {
    pub(super) kinds: &'a Kinds,
    pub(super) diagnoser: Diagnoser<'a>,
    pub(super) blockers: Blockers,
    pub(super) now: Timestamp,
}

/// One flow, and the services' reports about it.
pub(super) struct Case<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) scheduled: Vec<Scheduled>,
    pub(super) outbox: Vec<&'a Unpublished>,
    /// Each with its service.
    pub(super) joins: Vec<(&'a str, &'a OpenJoin)>,
    /// The links to the flows that it has started.
    pub(super) started: &'a [Link],
    /// Those of them whose flows are not known to have finished.
    pub(super) unfinished: Vec<&'a Link>,
    /// Why these reports may lack something although all services have answered.
    pub(super) gap: Option<Diagnosis>,
}

impl Judge<'_> {
    pub(super) fn waits(&self, case: Case<'_>) -> Waits {
        let timeline = case.timeline;
        let Some(kind) = timeline.kind_in(self.kinds).filter(|_| timeline.state.is_open()) else {
            let waits = self.timers(&case.scheduled, |_| false);
            return Waits::new(Verdict::Closed, timeline.state, waits, case);
        };
        let course = Course::of(kind, timeline.flow_id, &timeline.events);
        let (pending, silent) = self.diagnoser.examine(timeline);
        let silent = unexplained(without_outcome(silent, &case), &case, kind);
        let outside = Outside { kinds: self.kinds, kind, timeline, course: &course, silent: &silent };
        let mut obstacles = self.diagnoser.obstacles(timeline, &pending, &case.outbox);
        self.blockers.name(&mut obstacles);
        let since_giving_up = outside.since_giving_up();
        let timers = self.timers(&case.scheduled, |event| outside.is_last_deadline(event, &since_giving_up));
        let (deadlines, timers): (Vec<_>, Vec<_>) =
            timers.into_iter().partition(|timer| matches!(timer, Wait::Scheduled { is_last_deadline: true, .. }));

        let request = outside.rest().or_else(|| outside.request().filter(|_| obstacles.is_empty()));
        let healthy = Vec::from_iter(request.into_iter().chain(timers).chain(linked(&case, &outside)));
        let (verdict, mut waits) = if !obstacles.is_empty() {
            (verdict_of(&obstacles, &outside, !healthy.is_empty()), obstacles.into_iter().map(Wait::Delivery).collect())
        } else if !healthy.is_empty() {
            (Verdict::Resting, self.late_beside_a_rest(&case, &outside))
        } else {
            self.standstill(&case, &outside, &deadlines)
        };
        let verdict = if healthy.iter().any(is_held_back) { Verdict::Blocked } else { verdict };
        waits.extend(healthy);
        waits.extend(case.joins.iter().map(|(service, open)| join(service, open)));
        waits.extend(self.undos(&outside));
        waits.extend(deadlines);
        let is_stuck = verdict == Verdict::Stalled || verdict == Verdict::Blocked && waits.iter().any(needs_repair);
        let state = if is_stuck { FlowState::Stuck } else { state_by_time(&case, &outside) };
        Waits::new(verdict, state, waits, case)
    }

    /// The verdict of a flow for which nothing is known to be under way.
    fn standstill(&self, case: &Case<'_>, outside: &Outside<'_>, deadlines: &[Wait]) -> (Verdict, Vec<Wait>) {
        let timeline = case.timeline;
        let involved = self.kinds.services.iter().filter(|entry| timeline.may_have_scheduled(entry));
        let doubts = involved.filter_map(|entry| {
            Some(Diagnosis::new(&entry.service, Vec::new(), self.diagnoser.doubt(&entry.service)?))
        });
        if let Some(doubt) = doubts.min_by_key(|doubt| doubt.cause.rank()) {
            let verdict = if doubt.cause == Cause::SubscriberDown { Verdict::Blocked } else { Verdict::Unknown };
            return (verdict, vec![Wait::Delivery(doubt)]);
        }
        let has_no_lead = outside.silent.is_empty() && timeline.expected.iter().all(|it| it.is_deadline(outside.kind));
        let at_dead_ends = has_no_lead.then(|| self.diagnoser.at_dead_ends(timeline));
        let at_dead_ends = at_dead_ends.map(|silent| without_outcome(silent, case));
        let silent = at_dead_ends.as_deref().unwrap_or(outside.silent);
        let diagnosis = self.diagnoser.idle(timeline, silent).into_iter().next().unwrap_or_else(|| {
            let last = timeline.events.iter().rfind(|event| !event.is_act());
            let service = last.map(|event| event.service.as_str()).unwrap_or_default();
            Diagnosis::new(service, Vec::new(), Cause::NoSubscriber { actions: Vec::new() })
        });
        if let Some(gap) = &case.gap {
            let overdue = timeline.expected.iter().any(is_late).then_some(diagnosis);
            return (Verdict::Unknown, overdue.into_iter().chain([gap.clone()]).map(Wait::Delivery).collect());
        }
        let silent = silent.iter().map(|it| Silent::of(it, timeline.flow_id)).collect();
        let deadlines = deadlines.iter().filter(|_| timeline.ended_with.is_empty());
        let mut could_move = Vec::from_iter(deadlines.map(|it| format!("its last deadline, {}", any_of(it.expect()))));
        could_move.extend(outside.could_move());
        (Verdict::Stalled, vec![Wait::Stalled { diagnosis, silent, could_move }])
    }

    /// The diagnosis of a step that is late, and that nothing from outside will answer, while another part of the flow
    /// rests.
    fn late_beside_a_rest(&self, case: &Case<'_>, outside: &Outside<'_>) -> Vec<Wait> {
        let requested = outside.kind.prospects.requested.iter();
        let coming = Vec::from_iter(requested.chain(case.scheduled.iter().map(|it| &it.event)));
        let is_abandoned = |step: &Expected| is_late(step) && !coming.iter().any(|it| outside.can_answer(it, step));
        if !outside.steps().any(is_abandoned) {
            return Vec::new();
        }
        self.diagnoser.idle(case.timeline, outside.silent).into_iter().take(1).map(Wait::Delivery).collect()
    }

    /// One wait for each name among the scheduled events, the earliest first.
    fn timers(&self, scheduled: &[Scheduled], is_last_deadline: impl Fn(&Scheduled) -> bool) -> Vec<Wait> {
        let mut alike: BTreeMap<(&String, bool), (Timestamp, usize)> = BTreeMap::new();
        for event in scheduled {
            let (first, count) = alike.entry((&event.event, is_last_deadline(event))).or_insert((event.due_at, 0));
            *first = event.due_at.min(*first);
            *count += 1;
        }
        let mut alike = Vec::from_iter(alike);
        alike.sort_by_key(|(_, (first, _))| *first);
        let timer =
            |((event, is_last_deadline), (due_at, count)): ((&String, bool), (Timestamp, usize))| Wait::Scheduled {
                service: service_of(event).to_owned(),
                expect: vec![event.clone()],
                due_at,
                due_in_ms: due_at.unix_millis() - self.now.unix_millis(),
                count,
                is_last_deadline,
            };
        alike.into_iter().map(timer).collect()
    }

    fn undos(&self, outside: &Outside<'_>) -> Vec<Wait> {
        let Outside { kind, course, timeline, .. } = *outside;
        if !outside.has_failed() {
            return Vec::new();
        }
        let progress = Progress { kind, course, flow_id: timeline.flow_id, events: &timeline.events, now: self.now };
        let lineage = Lineage::new(timeline.flow_id, &timeline.events);
        let undo = |step: Expected| {
            let parts = Parts::of(&step, &step.matching(&lineage, &timeline.ended_with));
            let keys: BTreeSet<String> = parts.into_iter().flat_map(|parts| parts.open).map(|part| part.key).collect();
            let effect = step.because_of.into_iter().next().unwrap_or_default();
            Wait::Undo { service: step.owner, expect: step.expect, effect, keys: keys.into_iter().collect() }
        };
        progress.undos().into_iter().map(undo).collect()
    }
}

impl Waits {
    fn new(verdict: Verdict, state: FlowState, waits: Vec<Wait>, case: Case<'_>) -> Self {
        Self { verdict, state, waits, state_of_timeline: case.timeline.state, scheduled: case.scheduled }
    }
}

/// Removes the handlers that have scheduled an event or started a flow.
fn without_outcome<'a>(mut silent: Vec<Examined<'a>>, case: &Case<'_>) -> Vec<Examined<'a>> {
    let scheduled = case.scheduled.iter().map(|it| (it.caused_by, it.event.as_str()));
    let started = case.started.iter().map(|it| (it.caused_by, it.event.as_str()));
    let outcomes: HashSet<_> = scheduled.chain(started).collect();
    silent.retain(|Examined { delivery, .. }| {
        let has_published = |id| delivery.reaction.emits.iter().any(|it| outcomes.contains(&(Some(id), it.as_str())));
        !delivery.ids().any(has_published)
    });
    silent
}

/// Removes the handlers that can only make a sound flow give up, such as one whose deadline has been cancelled since.
/// Puts last the answers that an open join has counted, and the handlers whose events take the flow nowhere.
fn unexplained<'a>(mut silent: Vec<Examined<'a>>, case: &Case<'_>, kind: &FlowKind) -> Vec<Examined<'a>> {
    let gives_up = |event: &str| kind.prospects.giving_up.contains(event);
    silent.retain(|Examined { delivery, .. }| {
        let name = delivery.event.qualified_name();
        gives_up(name) || kind.setbacks.contains(name) || !delivery.reaction.emits.iter().all(|it| gives_up(it))
    });
    let counted: HashSet<_> =
        case.joins.iter().flat_map(|(service, it)| it.events.iter().map(|id| (*service, *id))).collect();
    silent.sort_by_key(|Examined { delivery, .. }| {
        let matters = delivery.reaction.emits.iter().any(|it| kind.goes_on_with(it) || kind.has_step_with(it));
        counted.contains(&(delivery.service, delivery.event.occurrence_id)) || !matters
    });
    silent
}

fn verdict_of(obstacles: &[Diagnosis], outside: &Outside<'_>, is_resting: bool) -> Verdict {
    // A paused or stopped subscriber holds up only the flows that need its events, or have nothing else to wait for.
    let is_needed = |expect: &[String]| {
        expect.iter().any(|event| outside.kind.goes_on_with(event))
            || outside.timeline.expected.iter().any(|step| outside.kinds.graph.connects(expect, &step.expect))
    };
    let blocks = |Diagnosis { expect, cause, blocker, .. }: &Diagnosis| {
        let needs_a_person = cause.needs_a_person_behind(blocker.as_ref()) || *cause == Cause::SubscriberDown;
        needs_a_person && (cause.has_failed() || is_needed(expect))
    };
    let is_known = |it: &Diagnosis| !matches!(it.cause, Cause::Unknown { .. } | Cause::SubscriberDown);
    if obstacles.iter().any(blocks) {
        Verdict::Blocked
    } else if obstacles.iter().any(is_known) {
        Verdict::Moving
    } else if !is_resting && obstacles.iter().all(|it| it.cause == Cause::SubscriberDown) {
        Verdict::Blocked
    } else {
        Verdict::Unknown
    }
}

/// Whether a wait ends only with a redrive, a discard or a retry of the outbox. A pause or a restart is routine, so
/// it makes a flow stuck only when its deadline passes.
fn needs_repair(wait: &Wait) -> bool {
    wait.diagnosis().is_some_and(|Diagnosis { cause, blocker, .. }| {
        cause.has_failed() || blocker.as_ref().is_some_and(|blocker| blocker.why == Blocker::DEAD)
    })
}

fn state_by_time(case: &Case<'_>, outside: &Outside<'_>) -> FlowState {
    // Nobody has declared a time for such an undo, and its own time is known.
    let is_scheduled_undo = |step: &Expected| {
        !step.is_declared(outside.kind) && case.scheduled.iter().any(|it| outside.can_answer(&it.event, step))
    };
    let late = Vec::from_iter(case.timeline.expected.iter().filter(|step| is_late(step)));
    if !late.is_empty() && late.into_iter().all(is_scheduled_undo) {
        FlowState::Compensating
    } else {
        case.timeline.state
    }
}

/// The flows that this one has started, while it can still succeed. Their answers may be what it needs.
fn linked(case: &Case<'_>, outside: &Outside<'_>) -> Option<Wait> {
    let first = case.unfinished.first().filter(|_| case.timeline.ended_with.is_empty() && !outside.has_failed())?;
    let keys = case.unfinished.iter().map(|link| link.key.clone()).collect();
    Some(Wait::Linked { service: service_of(&first.event).to_owned(), keys })
}

fn join(service: &str, join: &OpenJoin) -> Wait {
    let OpenJoin { saga, key, open, answered, total, .. } = join.clone();
    Wait::Join { service: service.to_owned(), saga, key, open, answered, total }
}

fn is_held_back(wait: &Wait) -> bool {
    matches!(wait, Wait::Scheduled { due_in_ms, .. } if *due_in_ms < -SCHEDULED_GRACE_MS)
}

fn is_late(step: &Expected) -> bool {
    step.due_in_ms < 0
}
