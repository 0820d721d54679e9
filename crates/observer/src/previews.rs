//! The acts that operators have previewed. They are kept in memory, so that a confirmation applies exactly what was shown.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::act::{Act, ApplyRequest};
use tokio::time::Instant;
use uuid::Uuid;

use crate::error::Error;
use crate::view::{ActOperation, ActOutcome};

/// How long a preview can be confirmed, and how long the outcome is shown.
const KEPT_FOR: Duration = Duration::from_secs(15 * 60);
/// Beyond this many, the oldest is dropped early.
const KEPT_MAX: usize = 50;

pub(crate) const PREVIEWED: &str = "previewed";
const RUNNING: &str = "running";
const FINISHED: &str = "finished";

#[derive(Debug, Default)]
pub(crate) struct Previews(Mutex<HashMap<Uuid, Kept>>);

#[derive(Debug)]
struct Kept {
    operation: ActOperation,
    /// For each of its acts, the id and the request, unless the preview has refused it.
    orders: Vec<Option<(Uuid, Act)>>,
    touched: Instant,
}

/// A request that is to be sent.
#[derive(Debug)]
pub(crate) struct Order {
    /// The position among the acts of its operation.
    pub(crate) place: usize,
    pub(crate) service: String,
    pub(crate) request: ApplyRequest,
}

impl Previews {
    pub(crate) fn keep(&self, operation: ActOperation, orders: Vec<Option<(Uuid, Act)>>) {
        let mut all = self.lock();
        if all.len() >= KEPT_MAX {
            let idle = all.values().filter(|kept| kept.operation.state != RUNNING);
            if let Some(oldest) = idle.min_by_key(|kept| kept.touched).map(|kept| kept.operation.id) {
                all.remove(&oldest);
            }
        }
        all.insert(operation.id, Kept { operation, orders, touched: Instant::now() });
    }

    pub(crate) fn get(&self, id: Uuid) -> Result<ActOperation, Error> {
        self.lock().get(&id).map(|kept| kept.operation.clone()).ok_or_else(|| not_found(id))
    }

    /// Marks an operation as running, and returns its requests that have no certain outcome yet. `None` if it runs already.
    ///
    /// The first confirmation's name and reason stay, since a service may have recorded them.
    pub(crate) fn begin(&self, id: Uuid, who: &str, reason: &str) -> Result<Option<Vec<Order>>, Error> {
        let mut all = self.lock();
        let Kept { operation, orders, .. } = all.get_mut(&id).ok_or_else(|| not_found(id))?;
        if operation.state == RUNNING {
            return Ok(None);
        }
        RUNNING.clone_into(&mut operation.state);
        let who = operation.who.get_or_insert_with(|| who.to_owned());
        let because = operation.reason.get_or_insert_with(|| reason.to_owned());
        let mut pending = Vec::new();
        for (place, (shown, order)) in operation.acts.iter().zip(orders.iter()).enumerate() {
            if let (ActOutcome::WouldApply | ActOutcome::Unknown, Some((act_id, act))) = (shown.outcome, order) {
                let request =
                    ApplyRequest { act_id: *act_id, who: who.clone(), because: because.clone(), act: act.clone() };
                pending.push(Order { place, service: shown.service.clone(), request });
            }
        }
        Ok(Some(pending))
    }

    pub(crate) fn settle(&self, id: Uuid, place: usize, outcome: ActOutcome, detail: Option<String>) {
        if let Some(act) = self.lock().get_mut(&id).and_then(|kept| kept.operation.acts.get_mut(place)) {
            act.outcome = outcome;
            act.detail = detail;
        }
    }

    pub(crate) fn finish(&self, id: Uuid) {
        if let Some(kept) = self.lock().get_mut(&id) {
            FINISHED.clone_into(&mut kept.operation.state);
            kept.touched = Instant::now();
        }
    }

    /// Drops the operations on these flows, whose previews quote their bodies and states.
    pub(crate) fn erase(&self, flows: &BTreeSet<Uuid>) {
        self.lock().retain(|_, kept| kept.operation.acts.iter().all(|act| !flows.contains(&act.flow_id)));
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Kept>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, kept| kept.operation.state == RUNNING || kept.touched.elapsed() < KEPT_FOR);
        all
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
    use control::act::Action;

    use super::*;
    use crate::view::{ActKind, FlowAct};

    #[test]
    fn a_second_confirmation_sends_only_the_uncertain_acts_and_sends_them_unchanged() {
        let id = Uuid::from_u128(9);
        let shown = FlowAct {
            flow_id: Uuid::from_u128(1),
            key: "k".to_owned(),
            service: "trips".to_owned(),
            what: None,
            remarks: Vec::new(),
            waits: Vec::new(),
            before: None,
            after: None,
            outcome: ActOutcome::WouldApply,
            detail: None,
        };
        let act = Act::new(shown.flow_id, [], Action::Fire { key: "k".to_owned(), event_id: Uuid::max() });
        let orders = (1..=3).map(|number| Some((Uuid::from_u128(number), act.clone()))).collect();
        let state = PREVIEWED.to_owned();
        let previews = Previews::default();
        previews.keep(
            ActOperation { id, action: ActKind::Fire, state, who: None, reason: None, acts: vec![shown; 3] },
            orders,
        );

        let first = previews.begin(id, "ann", "INC-1").unwrap().unwrap();
        assert_eq!(first.len(), 3);
        assert!(previews.begin(id, "ann", "INC-1").unwrap().is_none(), "it is running");
        for (place, outcome) in [ActOutcome::Applied, ActOutcome::Unknown, ActOutcome::Refused].into_iter().enumerate()
        {
            previews.settle(id, place, outcome, None);
        }
        previews.finish(id);
        let second = previews.begin(id, "bob", "again").unwrap().unwrap();
        assert_eq!(Vec::from_iter(second.iter().map(|order| &order.request)), [&first[1].request]);

        previews.erase(&[Uuid::from_u128(1)].into());
        assert!(previews.get(id).is_err());
    }
}
