//! Runs the steps of one flow on the real services, each once for every content of its service's database.
//!
//! The inbox is no part of that content, so a step's results serve all histories that lead to the same rows.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::Duration;

use capture::{Delivery, Flow, StoredEvent};
use serde_json::Value;

use crate::checks::Checks;
use crate::database::Snapshot;
use crate::events::name_of;
use crate::rollback::{self, Rollback};
use crate::runner::{Ran, Refusal, Runner, Task};
use crate::steps::{Action, Step, Steps};

/// One content of a service's database.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) snapshot: Snapshot,
    /// The events that wait in it.
    pub(crate) scheduled: Vec<usize>,
    /// How long it is until each of them is due.
    pub(crate) due_in: Vec<Duration>,
    /// The deliveries that the snapshot's inbox holds.
    deliveries: Vec<Step>,
}

/// One way in which a step went.
pub(crate) struct StepResult {
    /// The content after it.
    pub(crate) to: usize,
    pub(crate) task: Task,
    pub(crate) published: Vec<StoredEvent>,
    /// Whether the service has noted the id of an event that the step published, which must then stay as it is.
    pub(crate) keeps_ids: bool,
    /// The tables that it changed.
    pub(crate) changed: Vec<String>,
    pub(crate) delivery: Option<Delivery>,
    pub(crate) problem: Option<String>,
}

/// All that a step did from one content.
#[derive(Default)]
pub(crate) struct Outcomes {
    /// One for each result of its outside call, or else one unless it was declined.
    pub(crate) all: Vec<Rc<StepResult>>,
    pub(crate) calls_outside: bool,
    pub(crate) declined: Option<String>,
    /// Its outcome, if it counts as declined only because it published nothing.
    pub(crate) silent: Option<Rc<StepResult>>,
}

pub(crate) struct Executor<'a> {
    pub(crate) runner: &'a mut Runner,
    pub(crate) steps: Steps,
    pub(crate) contents: Vec<Content>,
    checks: &'a Checks,
    captured: &'a Flow,
    known: HashMap<(usize, String, Vec<usize>), usize>,
    outcomes: HashMap<(usize, Action), Rc<Outcomes>>,
    /// The subscribers that call outside, by service and name, each with whether it can give up.
    callers: HashMap<(String, String), bool>,
    /// The subscribers that have had a duplicate.
    duplicated: HashSet<usize>,
    /// The [behaviours](Task::behaviour) that need no further rollback.
    rolled_back: HashSet<String>,
    /// Whether some step was rolled back, and left nothing.
    pub(crate) has_clean_rollback: bool,
}

impl<'a> Executor<'a> {
    /// The first contents are `start`, one for each of the services of `steps`.
    pub(crate) fn new(
        runner: &'a mut Runner,
        (checks, captured): (&'a Checks, &'a Flow),
        steps: Steps,
        start: Vec<Snapshot>,
    ) -> Self {
        let contents = start.into_iter().map(|snapshot| Content { snapshot, ..Content::default() }).collect();
        Self {
            runner,
            steps,
            contents,
            checks,
            captured,
            known: HashMap::new(),
            outcomes: HashMap::new(),
            callers: HashMap::new(),
            duplicated: HashSet::new(),
            rolled_back: HashSet::new(),
            has_clean_rollback: false,
        }
    }

    /// The outcomes of a step that has run before.
    pub(crate) fn known(&self, content: usize, step: Step) -> Option<Rc<Outcomes>> {
        self.outcomes.get(&(content, step.action)).cloned()
    }

    pub(crate) async fn run(&mut self, content: usize, step: Step) -> anyhow::Result<Rc<Outcomes>> {
        let task = self.task(step);
        let mut outcomes = Outcomes::default();
        let (from, earlier) = self.before(content, step).await?;
        let caller = (task.service.clone(), task.name.clone());
        if !self.callers.contains_key(&caller) {
            match self.runner.run(&from, &task).await? {
                Ok(ran) => {
                    self.checks.calls.refuse_unused(&task, &ran)?;
                    outcomes.all.push(self.outcome((&from, &earlier), step, task.clone(), ran).await?);
                }
                Err(Refusal::Declined(why)) => outcomes.declined = Some(why),
                Err(Refusal::Silent(ran)) => {
                    outcomes.declined = Some("it published nothing".to_owned());
                    outcomes.silent = Some(self.outcome((&from, &earlier), step, task.clone(), *ran).await?);
                }
                Err(Refusal::NoCallResult { can_give_up }) => drop(self.callers.insert(caller.clone(), can_give_up)),
            }
        }
        outcomes.calls_outside = self.callers.contains_key(&caller);
        let results: Vec<Value> = match self.callers.get(&caller) {
            Some(can_give_up) => self.checks.calls.results(self.captured, &task, *can_give_up),
            None => Vec::new(),
        };
        for result in results {
            let task = Task { call: Some(result), ..task.clone() };
            if let Ok(ran) = self.runner.run(&from, &task).await? {
                self.checks.calls.refuse_unreadable(&task, &ran)?;
                outcomes.all.push(self.outcome((&from, &earlier), step, task, ran).await?);
            }
        }
        Ok(self.outcomes.entry((content, step.action)).or_insert(Rc::new(outcomes)).clone())
    }

    /// Runs a step a second time, and returns the database after it.
    pub(crate) async fn repeat(&mut self, content: usize, step: Step, task: &Task) -> anyhow::Result<Option<Snapshot>> {
        let (from, _) = self.before(content, step).await?;
        Ok(self.runner.run(&from, task).await?.ok().map(|ran| ran.snapshot))
    }

    /// The databases before and after each step that has changed a table of a service.
    pub(crate) fn changes(&self, service: &str, table: &str) -> Vec<(Snapshot, Snapshot)> {
        let mut changes = Vec::new();
        for ((from, _), outcomes) in &self.outcomes {
            let writes =
                |it: &&Rc<StepResult>| it.task.service == service && it.changed.iter().any(|name| name == table);
            for outcome in outcomes.all.iter().filter(writes) {
                changes.push((self.contents[*from].snapshot.clone(), self.contents[outcome.to].snapshot.clone()));
            }
        }
        changes
    }

    pub(crate) fn problem(&self, step: Step, error: &str) -> String {
        let (service, name) = self.steps.taker(step);
        format!("{service}/{name} fails on {}: {error}", name_of(&self.steps.events_of(step)[0]))
    }

    fn task(&self, step: Step) -> Task {
        let (service, name) = self.steps.taker(step);
        let events = self.steps.events_of(step).to_vec();
        let is_delivery = matches!(step.action, Action::Deliver { .. });
        Task { service: service.to_owned(), name: name.to_owned(), is_delivery, events, call: None, record: None }
    }

    /// The snapshot from which a step starts, and the deliveries in its inbox. Another history may have left this one there.
    async fn before(&mut self, content: usize, step: Step) -> anyhow::Result<(Snapshot, Vec<Step>)> {
        let Content { snapshot, deliveries, .. } = &self.contents[content];
        let identity = |step: Step| (self.steps.taker(step), self.steps.events_of(step)[0].occurrence());
        let others = Vec::from_iter(deliveries.iter().copied().filter(|it| identity(*it) != identity(step)));
        if others.len() == deliveries.len() || !matches!(step.action, Action::Deliver { .. }) {
            return Ok((snapshot.clone(), deliveries.clone()));
        }
        let ((service, subscriber), event) = identity(step);
        Ok((self.runner.database(service)?.without(snapshot, event, subscriber).await?, others))
    }

    /// The changes that a step leaves if it is rolled back. Once for each behaviour is enough, where every step would double the search's time.
    async fn left_by_rollback(
        &mut self,
        from: &Snapshot,
        task: &Task,
        published: &[StoredEvent],
        changed: &[String],
    ) -> anyhow::Result<Option<String>> {
        let behaviour = task.behaviour(published, changed);
        if self.rolled_back.contains(&behaviour) {
            return Ok(None);
        }
        match rollback::check(self.runner, &self.checks.waivers.rows, from, task, changed).await? {
            Rollback::Left(left) => return Ok(Some(left)),
            Rollback::Clean => self.has_clean_rollback = true,
            Rollback::NotNeeded => {}
        }
        self.rolled_back.insert(behaviour);
        Ok(None)
    }

    async fn outcome(
        &mut self,
        (from, earlier): (&Snapshot, &[Step]),
        step: Step,
        task: Task,
        Ran { snapshot, events, changed, delivery, error }: Ran,
    ) -> anyhow::Result<Rc<StepResult>> {
        let mut deliveries = earlier.to_vec();
        if task.is_delivery {
            deliveries.push(step);
        }
        // The inbox stops a duplicate whenever it comes. So one for each subscriber is enough, unless a claim is missing.
        let repeated = match step.action {
            _ if snapshot.claims != from.claims + i64::from(task.is_delivery) => deliveries.clone(),
            Action::Deliver { subscriber, .. } if self.duplicated.insert(subscriber) => vec![step],
            _ => Vec::new(),
        };
        let mut problem = error.map(|error| self.problem(step, &error));
        for repeated in repeated {
            if problem.is_none() {
                let task = self.task(repeated);
                problem = self.runner.duplicate(&snapshot, &task).await?.map(|effect| self.problem(repeated, &effect));
            }
        }
        if problem.is_none() {
            let left = self.left_by_rollback(from, &task, &events.published, &changed).await?;
            problem = left.map(|left| self.problem(step, &left));
        }
        let database = self.runner.databases.get(&task.service);
        let keeps_ids = events.published.iter().map(|event| event.id().to_string()).any(|id| {
            let is_quoted = |event: &StoredEvent| String::from_utf8_lossy(&event.raw().body).contains(&id);
            events.published.iter().any(is_quoted) || database.is_some_and(|it| snapshot.contains(&id, it))
        });
        let scheduled = Vec::from_iter(events.scheduled.into_iter().map(|event| self.steps.events.add(event)));
        let identity = (step.service, snapshot.digest.clone(), scheduled.clone());
        let to = if problem.is_some() {
            self.contents.len()
        } else {
            *self.known.entry(identity).or_insert(self.contents.len())
        };
        if to == self.contents.len() {
            self.contents.push(Content { snapshot, scheduled, due_in: events.due_in, deliveries });
        }
        Ok(Rc::new(StepResult { to, task, published: events.published, keeps_ids, changed, delivery, problem }))
    }
}
