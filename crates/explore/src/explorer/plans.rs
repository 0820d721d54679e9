//! Picks the steps of an explored flow that are worth racing, each with a way to get to it. No I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::Explorer;
use crate::executor::Outcome;
use crate::steps::Step;

/// A step, as it went in the flow alone.
pub(crate) type Planned = Rc<Outcome>;

/// A step that writes to its service's own tables.
#[derive(Clone)]
pub(crate) struct Plan {
    /// The steps of that service which lead to it.
    pub(crate) before: Vec<Planned>,
    pub(crate) step: Planned,
}

#[derive(Default)]
pub(crate) struct Plans {
    /// One for each key and [behaviour](Plan::behaviour).
    pub(crate) steps: Vec<Plan>,
    /// The steps of the flow that can be under way at once.
    pub(crate) concurrent: Vec<(Plan, Planned)>,
}

impl Plan {
    /// Equal for steps that take the same way through the same code, as far as that shows.
    pub(crate) fn behaviour(step: &Outcome) -> String {
        let published = BTreeSet::from_iter(step.published.iter().map(|it| it.metadata().event_type.to_string()));
        format!("{}/{} {published:?} {:?}", step.task.service, step.task.name, step.changed)
    }
}

impl Explorer<'_> {
    /// Walks each service's states breadth first, so that every plan is the shortest.
    pub(crate) fn plans(&self) -> Plans {
        let (mut steps, mut concurrent) = (BTreeMap::new(), BTreeMap::new());
        let mut queue = VecDeque::from_iter(self.start().services.into_iter().map(|state| (state, Vec::new())));
        let mut edges = BTreeMap::<usize, Vec<(Step, usize, &Planned)>>::new();
        for ((from, step), transitions) in &self.transitions {
            let sound = transitions.iter().filter_map(|it| Some((*step, it.to, it.outcome.as_ref()?)));
            edges.entry(*from).or_default().extend(sound.filter(|(.., outcome)| outcome.problem.is_none()));
        }
        let leaving = |state: usize| edges.get(&state).map_or(&[][..], Vec::as_slice);
        let name = |step: &Outcome| (Plan::behaviour(step), step.task.events[0].metadata().key.clone());
        let mut seen = BTreeSet::new();
        while let Some((state, before)) = queue.pop_front() {
            let writes =
                |(.., outcome): &&(Step, usize, &Planned)| outcome.changed.iter().any(|it| !it.starts_with("mesh."));
            let writers = Vec::from_iter(leaving(state).iter().filter(writes));
            for (index, (one, after_one, outcome)) in writers.iter().enumerate() {
                let plan = || Plan { before: before.clone(), step: Rc::clone(outcome) };
                steps.entry(name(outcome)).or_insert_with(plan);
                for (other, after_other, its_outcome) in &writers[..index] {
                    // Steps that exclude each other in both orders belong to different interleavings.
                    let can_follow = |state: usize, step: &Step| leaving(state).iter().any(|(it, ..)| it == step);
                    if can_follow(*after_one, other) || can_follow(*after_other, one) {
                        let pair = BTreeSet::from([name(outcome), name(its_outcome)]);
                        concurrent.entry(pair).or_insert_with(|| (plan(), Rc::clone(its_outcome)));
                    }
                }
            }
            for (_, to, outcome) in leaving(state).iter().filter(|(_, to, _)| seen.insert(*to)) {
                queue.push_back((*to, [&before[..], &[Rc::clone(outcome)]].concat()));
            }
        }
        Plans { steps: steps.into_values().collect(), concurrent: concurrent.into_values().collect() }
    }
}
