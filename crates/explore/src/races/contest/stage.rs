//! Runs the steps of competing flows, each once for every state of its service. Most interleavings differ in one service only.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

use capture::StoredEvent;
use uuid::Uuid;

use crate::checks::Checks;
use crate::database::Snapshot;
use crate::runner::{Ran, Refusal, Runner, Task};

type StepResult = Result<Rc<Ran>, Rc<Refusal>>;

/// One service in the middle of a play.
#[derive(Clone, Default)]
pub(super) struct ServiceState {
    pub(super) snapshot: Snapshot,
    pub(super) scheduled: Vec<StoredEvent>,
    /// The steps that it has taken, each by its handler and its event. They stand for the inbox, which the digest leaves out.
    taken: BTreeSet<(String, Uuid)>,
}

/// All that the result of a step depends on.
#[derive(PartialEq, Eq, Hash)]
struct Attempt {
    digest: String,
    scheduled: Vec<Uuid>,
    taken: BTreeSet<(String, Uuid)>,
    handler: String,
    is_delivery: bool,
    event: Uuid,
    body: Vec<u8>,
    call: Option<String>,
}

pub(super) struct Stage<'a> {
    pub(super) runner: &'a mut Runner,
    pub(super) checks: &'a Checks,
    steps_max: u64,
    results: HashMap<Attempt, StepResult>,
}

/// `<service>/<name>`.
pub(super) fn handler(task: &Task) -> String {
    format!("{}/{}", task.service, task.name)
}

impl ServiceState {
    pub(super) fn at(snapshot: &Snapshot) -> Self {
        Self { snapshot: snapshot.clone(), ..Self::default() }
    }
}

impl<'a> Stage<'a> {
    pub(super) fn new(runner: &'a mut Runner, checks: &'a Checks, steps_max: u64) -> Self {
        Self { runner, checks, steps_max, results: HashMap::new() }
    }

    pub(super) fn must_stop(&self) -> bool {
        self.runner.steps_run >= self.steps_max || self.runner.status.is_interrupted()
    }

    /// Makes every step run anew.
    pub(super) fn forget(&mut self) {
        self.results.clear();
    }

    /// Takes a step, and moves `state` on unless it is refused.
    pub(super) async fn run(&mut self, state: &mut ServiceState, task: &Task) -> anyhow::Result<StepResult> {
        let event = &task.events[0];
        let attempt = Attempt {
            digest: state.snapshot.digest.clone(),
            scheduled: state.scheduled.iter().map(StoredEvent::id).collect(),
            taken: state.taken.clone(),
            handler: handler(task),
            is_delivery: task.is_delivery,
            event: event.id(),
            body: event.raw().body.clone(),
            call: task.call.as_ref().map(ToString::to_string),
        };
        let result = match self.results.get(&attempt) {
            Some(known) => known.clone(),
            None => self.run_anew(&state.snapshot, task).await?,
        };
        self.results.insert(attempt, result.clone());
        if let Ok(ran) = &result {
            state.snapshot = ran.snapshot.clone();
            state.scheduled.clone_from(&ran.events.scheduled);
            let name = if task.is_delivery { task.name.clone() } else { capture::publishing_turn(event) };
            state.taken.insert((name, event.id()));
        }
        Ok(result)
    }

    async fn run_anew(&mut self, from: &Snapshot, task: &Task) -> anyhow::Result<StepResult> {
        // A service keeps the first record of a request, which may name the ids of another interleaving.
        if let Some(database) = self.runner.databases.get_mut(&task.service).filter(|_| task.record.is_some()) {
            let forget = sqlx::query("delete from mesh.request where event_id = $1").bind(task.events[0].id());
            forget.execute(&mut database.connection).await?;
        }
        Ok(self.runner.run(from, task).await?.map(Rc::new).map_err(Rc::new))
    }
}
