//! Takes a service's database to the state in which both steps of a pair come next.

use std::collections::HashMap;
use std::rc::Rc;

use capture::StoredEvent;
use capture::protocol::Request;

use super::copy::Renaming;
use super::pairs::{Pair, Rival};
use crate::database::Snapshot;
use crate::explorer::run_as_planned;
use crate::runner::{Runner, Task};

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
    match pair.rival {
        Rival::Copy | Rival::Other => import_beside(runner, service, start, second).await,
        Rival::Own | Rival::Twin => Ok(start.clone()),
    }
}

/// A snapshot of a service, with the captured state of a further flow added.
pub(super) async fn import_beside(
    runner: &mut Runner,
    service: &str,
    start: &Snapshot,
    flow: &Renaming<'_>,
) -> anyhow::Result<Snapshot> {
    let Some(state) = flow.state(service) else { return Ok(start.clone()) };
    runner.database(service)?.restore(start).await?;
    // A service may refuse rows that it has already, and the step then finds those.
    runner.mesh.send(service, Request::Import(state)).await?;
    let snapshot = runner.database(service)?.save_start().await?;
    Ok(snapshot)
}
