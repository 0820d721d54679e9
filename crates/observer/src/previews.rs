//! The acts that operators have previewed. They are kept in memory, so that a confirmation applies exactly what was shown.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flows::operator::{Batch, PlannedAct};
use protocol::operation::TOKEN_SECONDS;
use tokio::time::Instant;
use uuid::Uuid;

use crate::error::Error;
use crate::view::{ActKind, ActOperation, FlowAct};

/// How long a preview can be confirmed, and how long the outcome is shown.
const KEPT_FOR: Duration = Duration::from_secs(TOKEN_SECONDS as u64);
/// Beyond this many, the oldest is dropped early.
const KEPT_MAX: usize = 50;

const PREVIEWED: &str = "previewed";
const RUNNING: &str = "running";
const FINISHED: &str = "finished";

#[derive(Debug, Default)]
pub(crate) struct Previews(Mutex<HashMap<Uuid, Kept>>);

#[derive(Debug)]
struct Kept {
    action: ActKind,
    batch: Batch,
    state: &'static str,
    who: Option<String>,
    reason: Option<String>,
    touched: Instant,
}

/// A copy of a batch that is to be applied.
#[derive(Debug)]
pub(crate) struct Confirmed {
    pub(crate) batch: Batch,
    pub(crate) who: String,
    pub(crate) reason: String,
}

impl Previews {
    pub(crate) fn keep(&self, action: ActKind, batch: Batch) -> ActOperation {
        let kept = Kept { action, batch, state: PREVIEWED, who: None, reason: None, touched: Instant::now() };
        let operation = kept.shown();
        let mut all = self.lock();
        if all.len() >= KEPT_MAX {
            let idle = all.values().filter(|kept| kept.state != RUNNING);
            if let Some(oldest) = idle.min_by_key(|kept| kept.touched).map(|kept| kept.batch.operation_id) {
                all.remove(&oldest);
            }
        }
        all.insert(operation.id, kept);
        operation
    }

    pub(crate) fn get(&self, id: Uuid) -> Result<ActOperation, Error> {
        self.lock().get(&id).map(Kept::shown).ok_or_else(|| not_found(id))
    }

    /// Marks an operation as running. Returns `None` if it runs already.
    ///
    /// The first confirmation's name and reason stay, since a service may have recorded them.
    pub(crate) fn begin(&self, id: Uuid, who: &str, reason: &str) -> Result<Option<Confirmed>, Error> {
        let mut all = self.lock();
        let kept = all.get_mut(&id).ok_or_else(|| not_found(id))?;
        if kept.state == RUNNING {
            return Ok(None);
        }
        kept.state = RUNNING;
        Ok(Some(Confirmed {
            batch: kept.batch.clone(),
            who: kept.who.get_or_insert_with(|| who.to_owned()).clone(),
            reason: kept.reason.get_or_insert_with(|| reason.to_owned()).clone(),
        }))
    }

    pub(crate) fn update(&self, id: Uuid, position: usize, act: &PlannedAct) {
        if let Some(kept) = self.lock().get_mut(&id).and_then(|kept| kept.batch.acts.get_mut(position)) {
            kept.clone_from(act);
        }
    }

    pub(crate) fn finish(&self, id: Uuid) {
        if let Some(kept) = self.lock().get_mut(&id) {
            kept.state = FINISHED;
            kept.touched = Instant::now();
        }
    }

    /// Drops the operations on these flows, whose previews quote their bodies and states.
    pub(crate) fn erase(&self, flows: &BTreeSet<Uuid>) {
        self.lock().retain(|_, kept| kept.batch.acts.iter().all(|act| !flows.contains(&act.flow_id)));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Kept>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, kept| kept.state == RUNNING || kept.touched.elapsed() < KEPT_FOR);
        all
    }
}

impl Kept {
    fn shown(&self) -> ActOperation {
        ActOperation {
            id: self.batch.operation_id,
            action: self.action,
            state: self.state.to_owned(),
            who: self.who.clone(),
            reason: self.reason.clone(),
            acts: self.batch.acts.iter().map(|act| FlowAct::new(act, self.batch.wish.service())).collect(),
        }
    }
}

fn not_found(id: Uuid) -> Error {
    Error::NotFound(format!(
        "there is no preview {id}: it has expired, or the observer has restarted. A flow's timeline shows the acts that \
         were applied"
    ))
}

#[cfg(test)]
mod tests {
    use flows::operator::{Status, Subject, Target, Wish};

    use super::*;
    use crate::view::ActOutcome;

    #[test]
    fn a_second_confirmation_goes_on_from_the_first_and_keeps_its_name_and_reason() {
        let id = Uuid::from_u128(9);
        let subject = Subject::Publish { event: "trips.stopped".to_owned(), body: "{}".to_owned() };
        let wish = Wish::new(subject, Some("k".to_owned()), "`key`");
        let targets = [1, 2, 3, 4].map(|number| Target::of_events(Uuid::from_u128(number), &[]));
        let previews = Previews::default();
        previews.keep(ActKind::Publish, Batch::new(id, wish, &targets));

        let mut first = previews.begin(id, "ann", "INC-1").unwrap().unwrap();
        assert_eq!(first.batch.acts.len(), 4);
        assert!(previews.begin(id, "ann", "INC-1").unwrap().is_none(), "it is running");
        // The first act is still pending, as one is whose record the stream lacks.
        let statuses = [Status::Applied, Status::Unknown, Status::NotSent, Status::Refused];
        for (position, act) in first.batch.acts.iter_mut().enumerate() {
            act.status = statuses[position];
            previews.update(id, position, act);
        }
        previews.finish(id);
        let outcomes = Vec::from_iter(previews.get(id).unwrap().acts.iter().map(|act| act.outcome));
        assert_eq!(outcomes, [ActOutcome::Unknown, ActOutcome::Unknown, ActOutcome::Unknown, ActOutcome::Refused]);
        let second = previews.begin(id, "bob", "again").unwrap().unwrap();
        assert_eq!([second.who, second.reason], ["ann", "INC-1"]);
        assert_eq!(Vec::from_iter(second.batch.acts.iter().map(|act| act.status)), statuses);

        previews.erase(&[Uuid::from_u128(1)].into());
        assert!(previews.get(id).is_err());
    }
}
