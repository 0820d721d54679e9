//! Runs a step of a search again on other rows, to see whether those change its way.

use super::Plan;
use crate::database::Snapshot;
use crate::executor::StepResult;
use crate::runner::{Ran, Runner, Task};

/// Runs a step. Returns None unless it does what it did in its flow alone.
pub(crate) async fn run_as_planned(
    runner: &mut Runner,
    from: &Snapshot,
    task: &Task,
    planned: &StepResult,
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
