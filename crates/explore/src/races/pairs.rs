//! Chooses the pairs of steps to race. No I/O.

use std::collections::BTreeSet;
use std::rc::Rc;

use capture::{Services, StoredEvent};
use envelope::json::Json;
use sandbox::rows::leaves;
use uuid::Uuid;

use super::copy::Renaming;
use crate::events::name_of;
use crate::explorer::{Plan, Planned};
use crate::flow::Explored;
use crate::report::races::RacingStep;
use crate::runner::Task;

/// Where the second step of a pair comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Rival {
    /// From the same flow.
    Own,
    /// The same request, sent a second time.
    Twin,
    /// From a copy of the flow, with new ids and a new key.
    Copy,
    /// From another flow.
    Other,
}

/// One of the two steps of a pair.
pub(super) struct Side<'a> {
    pub(super) flow: &'a Explored,
    /// The steps of the same service that have to run first.
    pub(super) before: &'a [Planned],
    pub(super) step: &'a Planned,
}

/// Two steps of one service that can be under way at once.
pub(super) struct Pair<'a> {
    pub(super) sides: [Side<'a>; 2],
    pub(super) rival: Rival,
}

/// Equal for pairs that run the same code on like data, so that one of them stands for all.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    rival: Rival,
    behaviours: [String; 2],
    /// Where the events of the two steps have the same values.
    shared_by_steps: BTreeSet<SharedValue>,
    /// Where the first events of the two flows have the same values.
    shared_by_flows: BTreeSet<SharedValue>,
    /// The flow of a step that meets itself, because how much is left of an item differs from flow to flow.
    flow: Option<Uuid>,
}

/// The paths at which two events have the same text or number.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SharedValue {
    first_path: String,
    second_path: String,
}

impl<'a> Side<'a> {
    fn of_plan(flow: &'a Explored, plan: &'a Plan) -> Self {
        Self { flow, before: &plan.before, step: &plan.step }
    }
}

impl<'a> Pair<'a> {
    pub(super) fn service(&self) -> &'a str {
        &self.sides[0].step.task.service
    }

    /// The names of the one or two handlers, as `<service>/<name>`, in alphabetical order.
    pub(super) fn handlers(&self) -> String {
        let mut names: Vec<String> =
            self.sides.iter().map(|side| format!("{}/{}", self.service(), side.step.task.name)).collect();
        names.sort();
        names.dedup();
        names.join(" and ")
    }

    /// Whether a step meets itself, so that it does not matter which of the two is held.
    pub(super) fn is_symmetric(&self) -> bool {
        Rc::ptr_eq(self.sides[0].step, self.sides[1].step)
    }

    /// The renaming of the second side, or of a further copy of it.
    pub(super) fn renaming(&self, number: u32) -> Renaming<'a> {
        let Side { flow, step, .. } = self.sides[1];
        match self.rival {
            Rival::Own | Rival::Other => Renaming::none(&flow.flow),
            Rival::Twin => Renaming::of_request(&flow.flow, &step.task, number),
            Rival::Copy => Renaming::of_flow(&flow.flow, &flow.plans.key_fields, number),
        }
    }

    /// Describes a side for the report. `task` is its step after the renaming.
    pub(super) fn describe(&self, side: usize, task: &Task) -> RacingStep {
        let event = &task.events[0];
        let id = self.sides[side].flow.flow.id;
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

    fn likeness(&self) -> Likeness {
        let [first, second] = &self.sides;
        Likeness {
            rival: self.rival,
            behaviours: [Plan::behaviour(first.step), Plan::behaviour(second.step)],
            shared_by_steps: shared_values(&first.step.task.events[0], &second.step.task.events[0]),
            shared_by_flows: shared_values(&first.flow.flow.events[0], &second.flow.flow.events[0]),
            flow: self.is_symmetric().then_some(first.flow.flow.id),
        }
    }

    fn is_possible(&self, services: &Services) -> bool {
        let first = &self.sides[0].step.task;
        let second = &self.sides[1].step.task;
        // The key of a copy is known only once its earlier steps have run.
        first.service == second.service && (self.rival == Rival::Copy || can_overlap(first, second, services))
    }
}

fn shared_values(first: &StoredEvent, second: &StoredEvent) -> BTreeSet<SharedValue> {
    let first_values = leaves(&Json::parse(&first.raw().body).unwrap_or_default());
    let second_values = leaves(&Json::parse(&second.raw().body).unwrap_or_default());
    let mut shared = BTreeSet::new();
    for (first_path, value) in &first_values {
        for (second_path, other) in &second_values {
            if value == other && matches!(value, Json::String(_) | Json::Number(_)) {
                shared.insert(SharedValue { first_path: first_path.clone(), second_path: second_path.clone() });
            }
        }
    }
    shared
}

/// All pairs of steps of one service, but only one of those that are alike.
pub(super) fn choose<'a>(flows: &'a [Explored], services: &Services) -> Vec<Pair<'a>> {
    let mut pairs = Vec::new();
    for (index, flow) in flows.iter().enumerate() {
        pairs.extend(candidates(flow, &flows[..index]));
    }
    let mut seen = BTreeSet::new();
    pairs.retain(|pair| pair.is_possible(services) && seen.insert(pair.likeness()));
    pairs
}

/// Pairs each step of a flow with the steps of that flow, of its copy and of the earlier flows.
fn candidates<'a>(flow: &'a Explored, earlier_flows: &'a [Explored]) -> Vec<Pair<'a>> {
    let mut pairs = Vec::new();
    for concurrent in &flow.plans.concurrent {
        let second = Side { flow, before: &[], step: &concurrent.other_step };
        pairs.push(Pair { sides: [Side::of_plan(flow, &concurrent.plan), second], rival: Rival::Own });
    }
    for (index, plan) in flow.plans.steps.iter().enumerate() {
        if !plan.step.task.is_delivery {
            let twin = Side { flow, before: &[], step: &plan.step };
            pairs.push(Pair { sides: [Side::of_plan(flow, plan), twin], rival: Rival::Twin });
        }
        for copied in &flow.plans.steps[index..] {
            pairs.push(Pair { sides: [Side::of_plan(flow, plan), Side::of_plan(flow, copied)], rival: Rival::Copy });
        }
        for other in earlier_flows.iter().filter(|other| other.flow.id != flow.flow.id) {
            for other_plan in &other.plans.steps {
                let sides = [Side::of_plan(other, other_plan), Side::of_plan(flow, plan)];
                pairs.push(Pair { sides, rival: Rival::Other });
            }
        }
    }
    pairs
}

/// Whether two steps can run at once. The runtime handles the events of one key in turn, and so the ticks of one timer.
pub(super) fn can_overlap(first: &Task, second: &Task, services: &Services) -> bool {
    let description = services.get(&first.service).and_then(Option::as_ref);
    let is_timer = description.is_some_and(|description| description.timers.contains(&first.name));
    let is_same_timer = is_timer && first.name == second.name;
    let is_same_key = first.events[0].metadata().key == second.events[0].metadata().key;
    let is_same_lane = first.is_delivery && second.is_delivery && is_same_key;
    !is_same_timer && !is_same_lane
}
