//! Saves the other deliveries of a shared transaction that one handler has broken.
//!
//! The handlers before it have succeeded, so they run again as one group and commit. Those after it follow as another group. One
//! failure therefore repeats no handler more than once.

use std::borrow::Cow;

use tokio::time::Instant;

use super::parts::parts;
use super::{Broken, Progress, tracked_attempt};
use crate::base::patience;
use crate::delivery::{Unit, Verdict};
use crate::handler::tx::limits::SHARED_MAX;
use crate::handler::tx::{Interruption, Writes};
use crate::postgres::errors::{database_error, is_locked, is_outage};
use crate::store::postgres::SqlInbox;

/// After this many broken transactions, the remaining deliveries of a batch are faster alone.
const BROKEN_MAX: u32 = 8;

/// Deliveries for one transaction.
struct Group {
    /// Their indexes in the batch.
    places: Vec<usize>,
    writes: Writes,
}

/// Returns `None` for each unit that must be delivered alone.
pub(crate) async fn transaction(inbox: &SqlInbox, units: &[Unit]) -> Result<Vec<Option<Verdict>>, Broken> {
    let begun = Instant::now();
    let mut verdicts = vec![None; units.len()];
    let mut groups = vec![Group { places: (0..units.len()).collect(), writes: Writes::HeldBack }];
    let mut broken_count = 0;
    while let Some(group) = groups.pop() {
        let members = group.members(units);
        let mut progress = Progress::default();
        let parts_of = |claimed: &[bool]| parts(&members, claimed, Some(inbox));
        match tracked_attempt(inbox, &members, group.writes, parts_of, &mut progress).await {
            Ok(ended) => group.places.iter().zip(ended).for_each(|(&place, verdict)| verdicts[place] = verdict),
            Err(broken) if !broken.allows_rerun() => {
                // Earlier commits stand.
                return if verdicts.iter().any(Option::is_some) { Ok(verdicts) } else { Err(broken) };
            }
            Err(broken) => {
                tracing::debug!(error = %broken, "a shared transaction is rolled back");
                broken_count += 1;
                groups.extend(group.reruns(&broken, &progress));
                let stays = |Unit { subscriber, incoming, .. }: &Unit| {
                    !inbox.context.runs_alone.contains(subscriber.name())
                        && !incoming.batch_failures.contains(subscriber.name())
                };
                for group in &mut groups {
                    group.places.retain(|&place| stays(&units[place]));
                }
                groups.retain(|group| group.places.len() > 1);
            }
        }
        if broken_count == BROKEN_MAX || begun.elapsed() > patience::limit(SHARED_MAX) {
            break;
        }
    }
    Ok(verdicts)
}

impl Group {
    fn members<'a>(&self, units: &'a [Unit]) -> Cow<'a, [Unit]> {
        if self.places.len() == units.len() {
            return Cow::Borrowed(units);
        }
        self.places.iter().map(|&place| units[place].clone()).collect()
    }

    /// The groups to run after this one has broken, the last one first.
    fn reruns(self, broken: &Broken, progress: &Progress) -> Vec<Self> {
        if !broken.is_of_running_handler() {
            // A write that runs at once shows whose it is.
            return match self.writes {
                Writes::HeldBack => vec![Self { writes: Writes::AtOnce, ..self }],
                Writes::AtOnce => Vec::new(),
            };
        }
        let mut before = Vec::new();
        let mut after = Vec::new();
        for (index, &place) in self.places.iter().enumerate() {
            if progress.succeeded.contains(&index) {
                before.push(place);
            } else if !progress.running.contains(&index) {
                after.push(place);
            }
        }
        // Later handlers are likely to need the same lock, and each would hold up its group while it waits.
        if broken.is_blocked() {
            after.clear();
        }
        vec![Self { places: after, ..self }, Self { places: before, ..self }]
    }
}

impl Broken {
    /// After a timeout, the other deliveries have already waited long enough.
    fn allows_rerun(&self) -> bool {
        match self {
            Self::Database(error) => !is_outage(error),
            Self::TimedOut(_) => false,
            Self::Failed(_) | Self::Interrupted(_) => true,
        }
    }

    fn is_of_running_handler(&self) -> bool {
        !matches!(self, Self::Database(_) | Self::Interrupted(Interruption::HeldWrite))
    }

    fn is_blocked(&self) -> bool {
        match self {
            Self::Failed(failure) => database_error(failure.error()).is_some_and(is_locked),
            other => matches!(other, Self::Interrupted(Interruption::Blocked)),
        }
    }
}
