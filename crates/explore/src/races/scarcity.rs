//! Finds the state in which a step succeeds one last time, as when one item is left. Only there do two steps sell it twice.

use sandbox::rows::Reader;

use super::counters::{self, Bisection, CountingRow, simulate_copies};
use super::pairs::Pair;
use super::setup::Setup;
use crate::database::Snapshot;
use crate::explorer::run_as_planned;
use crate::runner::Runner;

/// The most copies that run for real, which finds a limit on a number of rows.
pub(super) const REAL_COPIES_MAX: u32 = 25;

/// The database after a number of further copies.
struct Depleted {
    snapshot: Snapshot,
    copies: u64,
}

/// Adds copies of the flow to `setup` for as long as the pair's first step still succeeds. Returns None if no limit shows.
pub(super) async fn find_last_item(
    runner: &mut Runner,
    reader: &Reader,
    pair: &Pair<'_>,
    setup: &Setup,
) -> anyhow::Result<Option<Setup>> {
    let start_from =
        |last: Depleted| Setup { snapshot: last.snapshot, tasks: setup.tasks.clone(), further_copies: last.copies };
    let mut previous: Option<Depleted> = None;
    let mut current = Depleted { snapshot: setup.snapshot.clone(), copies: 0 };
    // Copy number 1 is the pair's second side.
    for number in 2..REAL_COPIES_MAX + 2 {
        let Some(next) = run_copy(runner, pair, number, &current.snapshot).await? else {
            // Nothing is left now, so one item was left a copy earlier. The state without any copy has raced already.
            return Ok(previous.filter(|last| last.copies > 0).map(start_from));
        };
        // Counters are read off the second copy, because the first may have inserted their rows.
        if current.copies == 1 {
            let rows = counters::find(runner, reader, pair.service(), [&current.snapshot, &next]).await?;
            let last = bisect_counters(runner, pair, setup, &current, &rows).await?;
            // A step that is refused says so in an event. Without events, further copies would show no limit.
            if last.is_some() || pair.sides[0].step.published.is_empty() {
                return Ok(last.map(start_from));
            }
        }
        let copies = current.copies + 1;
        previous = Some(current);
        current = Depleted { snapshot: next, copies };
    }
    Ok(None)
}

/// Runs a further copy of the pair's second side, up to and including its step. Returns None if the copy goes another way.
async fn run_copy(
    runner: &mut Runner,
    pair: &Pair<'_>,
    number: u32,
    from: &Snapshot,
) -> anyhow::Result<Option<Snapshot>> {
    let side = &pair.sides[1];
    let mut renaming = pair.renaming(number);
    let mut snapshot = from.clone();
    for planned in side.before.iter().chain([side.step]) {
        let task = renaming.task(&planned.task);
        let Some(ran) = run_as_planned(runner, &snapshot, &task, planned).await? else { return Ok(None) };
        renaming.learn(&planned.published, &ran.events.published);
        snapshot = ran.snapshot;
    }
    Ok(Some(snapshot))
}

/// Finds the greatest number of simulated copies after which the pair's first step still succeeds.
async fn bisect_counters(
    runner: &mut Runner,
    pair: &Pair<'_>,
    setup: &Setup,
    from: &Depleted,
    rows: &[CountingRow],
) -> anyhow::Result<Option<Depleted>> {
    if rows.is_empty() {
        return Ok(None);
    }
    let mut bisection = Bisection::new(from.snapshot.clone());
    while let Some(copies) = bisection.next_try() {
        let mut moved = simulate_copies(runner, pair.service(), &from.snapshot, rows, copies).await?;
        if let Some(snapshot) = &moved
            && run_as_planned(runner, snapshot, &setup.tasks[0], pair.sides[0].step).await?.is_none()
        {
            moved = None;
        }
        bisection.record(copies, moved);
    }
    Ok(bisection.into_limit().map(|(copies, snapshot)| Depleted { snapshot, copies: from.copies + copies }))
}
