//! Chooses the pairs of steps to race. No I/O.

use std::collections::BTreeSet;

use envelope::json::Json;
use replay::{Services, StoredEvent};
use sandbox::rows::leaves;

use super::copy::Renaming;
use crate::events::name_of;
use crate::explorer::{Plan, Planned};
use crate::flow::Explored;
use crate::report::RacingStep;
use crate::runner::Task;

/// Whose the second step of a pair is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rival {
    /// Of the same flow.
    Own,
    /// The same request, sent a second time.
    Twin,
    /// Of a copy of the flow, with new ids and a new key.
    Copy,
    /// Of another flow.
    Other,
}

pub(super) struct Side<'a> {
    pub(super) flow: &'a Explored,
    /// The steps of the same service that it needs first.
    pub(super) before: &'a [Planned],
    pub(super) step: &'a Planned,
}

pub(super) struct Pair<'a> {
    pub(super) sides: [Side<'a>; 2],
    pub(super) rival: Rival,
}

impl<'a> Pair<'a> {
    pub(super) fn service(&self) -> &'a str {
        &self.sides[0].step.task.service
    }

    /// Whether a step meets itself, so that it does not matter which of the two is held.
    pub(super) fn is_symmetric(&self) -> bool {
        std::rc::Rc::ptr_eq(self.sides[0].step, self.sides[1].step)
    }

    /// The renaming of the second side, or of a further copy of it.
    pub(super) fn renaming(&self, number: u32) -> Renaming<'a> {
        let Side { flow, step, .. } = self.sides[1];
        match self.rival {
            Rival::Own | Rival::Other => Renaming::none(&flow.flow),
            Rival::Twin => Renaming::of_request(&flow.flow, &step.task, number),
            Rival::Copy => Renaming::of_flow(&flow.flow, number),
        }
    }

    pub(super) fn describe(&self, side: usize, task: &Task) -> RacingStep {
        let (event, id) = (&task.events[0], self.sides[side].flow.flow.id);
        let verb = if task.is_delivery { "gets" } else { "to publish" };
        let flow = match (side, self.rival) {
            (1, Rival::Twin) => "the same request again".to_owned(),
            (1, Rival::Copy) => format!("a copy of flow {id}"),
            _ => format!("flow {id}"),
        };
        RacingStep {
            name: task.name.clone(),
            event: format!("{verb} {}[{}]", name_of(event), event.metadata().key),
            flow,
        }
    }

    /// Equal for pairs that run the same code on events, and in flows, which have values in common at the same places.
    fn likeness(&self) -> impl Ord + use<> {
        let behaviours = self.sides.each_ref().map(|side| Plan::behaviour(side.step));
        let of_steps = common(self.sides.each_ref().map(|side| &side.step.task.events[0]));
        let of_flows = common(self.sides.each_ref().map(|side| &side.flow.flow.events[0]));
        // How much is left of an item differs from flow to flow.
        (self.rival, behaviours, of_steps, of_flows, self.is_symmetric().then_some(self.sides[0].flow.flow.id))
    }
}

/// The paths at which two bodies have the same texts or numbers.
fn common(events: [&StoredEvent; 2]) -> BTreeSet<(String, String)> {
    let [one, other] = events.map(|event| leaves(&Json::parse(&event.raw().body).unwrap_or_default()));
    let names = one.iter().filter(|(_, value)| matches!(value, Json::String(_) | Json::Number(_)));
    let equal = names
        .flat_map(|(path, value)| other.iter().filter(move |(_, it)| *it == value).map(move |(its, _)| (path, its)));
    equal.map(|(path, its)| (path.clone(), its.clone())).collect()
}

/// All pairs of steps of one service, but only one of those that are alike.
pub(super) fn of<'a>(flows: &'a [Explored], services: &Services) -> Vec<Pair<'a>> {
    let (mut pairs, mut seen) = (Vec::new(), BTreeSet::new());
    let mut add = |rival, sides: [Side<'a>; 2]| {
        let (tasks, pair) = (sides.each_ref().map(|side| &side.step.task), Pair { sides, rival });
        let is_possible = rival == Rival::Copy || can_overlap(&tasks.map(Clone::clone), services);
        if tasks[0].service == tasks[1].service && is_possible && seen.insert(pair.likeness()) {
            pairs.push(pair);
        }
    };
    let side = |flow, plan: &'a Plan| Side { flow, before: &plan.before, step: &plan.step };
    for (number, flow) in flows.iter().enumerate() {
        for (plan, step) in &flow.plans.concurrent {
            add(Rival::Own, [side(flow, plan), Side { flow, before: &[], step }]);
        }
        for (index, plan) in flow.plans.steps.iter().enumerate() {
            if !plan.step.task.is_delivery {
                add(Rival::Twin, [side(flow, plan), Side { flow, before: &[], step: &plan.step }]);
            }
            flow.plans.steps[index..].iter().for_each(|its| add(Rival::Copy, [side(flow, plan), side(flow, its)]));
            for other in flows[..number].iter().filter(|other| other.flow.id != flow.flow.id) {
                other.plans.steps.iter().for_each(|its| add(Rival::Other, [side(other, its), side(flow, plan)]));
            }
        }
    }
    pairs
}

/// The runtime handles the events of one key in turn, and the ticks of one timer.
pub(super) fn can_overlap([one, other]: &[Task; 2], services: &Services) -> bool {
    let is_timer = services.get(&one.service).into_iter().flatten().any(|it| it.timers.contains(&one.name));
    let share_lane =
        one.is_delivery && other.is_delivery && one.events[0].metadata().key == other.events[0].metadata().key;
    !(share_lane || (is_timer && one.name == other.name))
}
