//! Takes a service's database to the state in which both steps of a pair come next.

use std::collections::HashMap;
use std::rc::Rc;

use replay::StoredEvent;
use replay::protocol::Request;

use super::copy::Renaming;
use super::pairs::{Pair, Rival};
use crate::database::Snapshot;
use crate::executor::Outcome;
use crate::explorer::Plan;
use crate::runner::{Ran, Runner, Task};

/// All that a race starts from.
pub(super) struct Setup {
    pub(super) snapshot: Snapshot,
    /// The step of each side of the pair.
    pub(super) tasks: [Task; 2],
    /// How many further copies of the flow have come before.
    pub(super) further_copies: u64,
}

/// Identifies the way to a snapshot. Addresses stand for the flows and their steps, which outlive the races.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Route {
    service: String,
    flows: [usize; 2],
    rival: Rival,
    /// The steps that each side has taken.
    steps: [Vec<usize>; 2],
}

/// The end of a route.
struct Stop {
    snapshot: Snapshot,
    /// The events of the route's last step.
    published: Vec<StoredEvent>,
}

/// Remembers where each route leads, because most pairs begin with the same steps as another pair.
#[derive(Default)]
pub(super) struct SetupCache {
    /// None where the last step did not go as planned.
    stops: HashMap<Route, Option<Stop>>,
}

impl SetupCache {
    /// Takes both flows to their steps. Returns None if one does not get there after the other.
    pub(super) async fn prepare(&mut self, runner: &mut Runner, pair: &Pair<'_>) -> anyhow::Result<Option<Setup>> {
        let [first, second] = &pair.sides;
        let mut renamings = [Renaming::none(&first.flow.flow), pair.renaming(1)];
        let mut route = Route {
            service: pair.service().to_owned(),
            flows: [std::ptr::from_ref(first.flow).addr(), std::ptr::from_ref(second.flow).addr()],
            rival: pair.rival,
            steps: [Vec::new(), Vec::new()],
        };
        let mut snapshot = match self.stops.get(&route) {
            Some(Some(start)) => start.snapshot.clone(),
            _ => {
                let snapshot = import_both_flows(runner, pair, &renamings[1]).await?;
                self.stops.insert(route.clone(), Some(Stop { snapshot: snapshot.clone(), published: Vec::new() }));
                snapshot
            }
        };
        for (index, renaming) in renamings.iter_mut().enumerate() {
            for planned in pair.sides[index].before {
                route.steps[index].push(Rc::as_ptr(planned).addr());
                if !self.stops.contains_key(&route) {
                    let ran = run_as_planned(runner, &snapshot, &renaming.task(&planned.task), planned).await?;
                    let stop = ran.map(|ran| Stop { snapshot: ran.snapshot, published: ran.events.published });
                    self.stops.insert(route.clone(), stop);
                }
                let Some(Some(stop)) = self.stops.get(&route) else { return Ok(None) };
                renaming.learn(&planned.published, &stop.published);
                snapshot = stop.snapshot.clone();
            }
        }
        let tasks = [renamings[0].task(&first.step.task), renamings[1].task(&second.step.task)];
        Ok(Some(Setup { snapshot, tasks, further_copies: 0 }))
    }
}

/// The snapshot on which the first flow began, with the captured state of the second flow added.
async fn import_both_flows(runner: &mut Runner, pair: &Pair<'_>, second: &Renaming<'_>) -> anyhow::Result<Snapshot> {
    let service = pair.service();
    let start = &pair.sides[0].flow.start[service];
    let has_second_flow = matches!(pair.rival, Rival::Copy | Rival::Other);
    let Some(state) = second.state(service).filter(|_| has_second_flow) else { return Ok(start.clone()) };
    runner.database(service)?.restore(start).await?;
    // A service may refuse rows that it has already, and the step then finds those.
    runner.mesh.send(service, Request::Import(state)).await?;
    let snapshot = runner.database(service)?.save_start().await?;
    Ok(snapshot)
}

/// Runs a step. Returns None unless it does what it did in its flow alone.
pub(super) async fn run_as_planned(
    runner: &mut Runner,
    from: &Snapshot,
    task: &Task,
    planned: &Outcome,
) -> anyhow::Result<Option<Ran>> {
    let Ok(ran) = runner.run(from, task).await? else { return Ok(None) };
    let planned_types = planned.published.iter().map(|event| &event.metadata().event_type);
    let published_types = ran.events.published.iter().map(|event| &event.metadata().event_type);
    // A step without events shows only by its writes that it has acted.
    let skipped_its_writes = planned.published.is_empty()
        && Plan::writes_own_tables(&planned.changed)
        && !Plan::writes_own_tables(&ran.changed);
    let is_as_planned = ran.error.is_none() && planned_types.eq(published_types) && !skipped_its_writes;
    Ok(is_as_planned.then_some(ran))
}
