//! Picks the steps and the whole interleavings of an explored flow that are worth racing. No I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::{End, Explorer, Halt, Standstills};
use crate::executor::StepResult;
use crate::steps::Step;

/// A step, as it went in the flow alone.
pub(crate) type Planned = Rc<StepResult>;

/// A step that writes to its service's own tables.
#[derive(Clone)]
pub(crate) struct Plan {
    /// The steps of that service which lead to this one.
    pub(crate) before: Vec<Planned>,
    pub(crate) step: Planned,
}

/// Two steps of one flow that can be under way at once.
pub(crate) struct Concurrent {
    pub(crate) plan: Plan,
    /// A step that can also come next after the earlier steps of `plan`.
    pub(crate) other_step: Planned,
}

/// The steps of a flow that are worth racing.
#[derive(Default)]
pub(crate) struct Plans {
    /// One for each key and [behaviour](Plan::behaviour).
    pub(crate) steps: Vec<Plan>,
    pub(crate) concurrent: Vec<Concurrent>,
    /// Interleavings that end where every event is handled. Together they have each behaviour that writes.
    pub(crate) courses: Vec<Vec<Planned>>,
    /// The fields that the contracts declare as keys.
    pub(crate) key_fields: BTreeSet<String>,
}

/// Equal for steps of which only one needs a plan.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct StepKind {
    behaviour: String,
    key: String,
}

/// A step that succeeded, from one state of its service to another.
struct Edge<'a> {
    step: Step,
    to: usize,
    outcome: &'a Planned,
}

/// The edges that leave each state of a service.
struct Graph<'a>(BTreeMap<usize, Vec<Edge<'a>>>);

impl Plan {
    /// See [`Task::behaviour`](crate::runner::Task::behaviour).
    pub(crate) fn behaviour(step: &StepResult) -> String {
        step.task.behaviour(&step.published, &step.changed)
    }

    /// Whether any of the changed tables is the service's own, and not one of the runtime.
    pub(crate) fn writes_own_tables(changed: &[String]) -> bool {
        changed.iter().any(|table| !table.starts_with("mesh."))
    }
}

impl Edge<'_> {
    fn kind(&self) -> StepKind {
        StepKind { behaviour: Plan::behaviour(self.outcome), key: self.outcome.task.events[0].metadata().key.clone() }
    }
}

impl<'a> Graph<'a> {
    fn leaving(&self, state: usize) -> &[Edge<'a>] {
        self.0.get(&state).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether one interleaving can have both steps. Steps that exclude each other belong to different interleavings, and never meet.
    fn can_both_happen(&self, one: &Edge<'_>, other: &Edge<'_>) -> bool {
        let other_can_follow = self.leaving(one.to).iter().any(|next| next.step == other.step);
        let one_can_follow = self.leaving(other.to).iter().any(|next| next.step == one.step);
        other_can_follow || one_can_follow
    }
}

impl Explorer<'_> {
    /// Walks each service's states breadth first, so that every plan is the shortest.
    pub(crate) fn plans(&self, standstills: &Standstills, ends: &[End]) -> Plans {
        let graph = self.successful_steps();
        let mut steps = BTreeMap::new();
        let mut concurrent = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let mut queue: VecDeque<(usize, Vec<Planned>)> =
            self.start().services.into_iter().map(|state| (state, Vec::new())).collect();
        while let Some((state, before)) = queue.pop_front() {
            let edges = graph.leaving(state);
            let writers: Vec<&Edge<'_>> =
                edges.iter().filter(|edge| Plan::writes_own_tables(&edge.outcome.changed)).collect();
            for (index, edge) in writers.iter().enumerate() {
                let plan = || Plan { before: before.clone(), step: Rc::clone(edge.outcome) };
                steps.entry(edge.kind()).or_insert_with(plan);
                for other in &writers[..index] {
                    if graph.can_both_happen(edge, other) {
                        let kinds = BTreeSet::from([edge.kind(), other.kind()]);
                        let both = || Concurrent { plan: plan(), other_step: Rc::clone(other.outcome) };
                        concurrent.entry(kinds).or_insert_with(both);
                    }
                }
            }
            for edge in edges {
                if seen.insert(edge.to) {
                    let mut path = before.clone();
                    path.push(Rc::clone(edge.outcome));
                    queue.push_back((edge.to, path));
                }
            }
        }
        Plans {
            steps: steps.into_values().collect(),
            concurrent: concurrent.into_values().collect(),
            courses: self.courses(standstills, ends),
            key_fields: self.checks.key_fields(),
        }
    }

    /// The standstills come first, because they are the usual orders, and have not yet given back what they hold.
    fn courses(&self, standstills: &Standstills, ends: &[End]) -> Vec<Vec<Planned>> {
        let halts = standstills.nodes.iter().map(|node| &node.point.halt).chain(ends.iter().map(|end| &end.halt));
        let mut seen_steps = BTreeSet::new();
        let mut behaviours = BTreeSet::new();
        let mut courses = Vec::new();
        for course in halts.map(|halt| self.course(halt)) {
            let has_lost_request = course.iter().any(|step| !step.task.is_delivery && step.published.is_empty());
            if has_lost_request {
                continue;
            }
            let known = behaviours.len();
            let writers = course.iter().filter(|step| Plan::writes_own_tables(&step.changed));
            behaviours
                .extend(writers.filter(|step| seen_steps.insert(Rc::as_ptr(step))).map(|step| Plan::behaviour(step)));
            if behaviours.len() > known {
                courses.push(course);
            }
        }
        courses
    }

    /// The steps that lead to a halt.
    pub(super) fn course(&self, halt: &Halt) -> Vec<Planned> {
        self.along(&halt.path).into_iter().filter_map(|transition| transition.outcome.clone()).collect()
    }

    fn successful_steps(&self) -> Graph<'_> {
        let mut edges = BTreeMap::<usize, Vec<Edge<'_>>>::new();
        for ((from, step), transitions) in &self.transitions {
            for transition in transitions {
                if let Some(outcome) = &transition.outcome
                    && outcome.problem.is_none()
                {
                    edges.entry(*from).or_default().push(Edge { step: *step, to: transition.to, outcome });
                }
            }
        }
        Graph(edges)
    }
}
