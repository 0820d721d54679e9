//! Previews the acts of one operation at their service, and applies exactly those.

use futures_util::future::{join_all, try_join_all};
use protocol::act::APPLIES_AT_ONCE;
use uuid::Uuid;

use super::{PlannedAct, Services, Status, Target, Wish};
use crate::kinds::Kinds;
use crate::outlook::Outlooks;

/// The acts of one operation, with their outcomes so far.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Batch {
    /// The id from which those of the acts are derived.
    pub operation_id: Uuid,
    /// The operator's wish.
    pub wish: Wish,
    /// At least one for each flow.
    pub acts: Vec<PlannedAct>,
}

impl Batch {
    /// Plans the acts that a wish means for these flows.
    pub fn new<'a>(operation_id: Uuid, wish: Wish, targets: impl IntoIterator<Item = &'a Target>) -> Self {
        let acts = targets.into_iter().flat_map(|target| wish.plan(operation_id, target)).collect();
        Self { operation_id, wish, acts }
    }

    /// Previews each act, which changes nothing. `progress` gets the number of acts that are done.
    ///
    /// # Errors
    /// When the service does not answer. An act that it refuses is no error.
    pub async fn preview<S: Services>(
        &mut self,
        services: &S,
        kinds: &Kinds,
        mut progress: impl FnMut(usize),
    ) -> Result<(), S::Error> {
        let outlooks = Outlooks::new(kinds);
        let service = self.wish.service();
        let contract = self.wish.contract.as_deref();
        let mut done = 0;
        for acts in self.acts.chunks_mut(APPLIES_AT_ONCE) {
            try_join_all(acts.iter_mut().map(|act| act.preview(services, service, contract, &outlooks))).await?;
            done += acts.len();
            progress(done);
        }
        Ok(())
    }

    /// Applies the [pending](PlannedAct::is_pending) acts, and passes each one to `progress` with its position in
    /// `acts`. It sends no more once the service has stopped answering. Calling it again applies nothing twice.
    pub async fn apply<S: Services>(
        &mut self,
        services: &S,
        who: &str,
        because: &str,
        mut progress: impl FnMut(usize, &PlannedAct),
    ) {
        let service = self.wish.service();
        let mut pending = Vec::from_iter(self.acts.iter_mut().enumerate().filter(|(_, act)| act.is_pending()));
        // Acts that fail each time must not keep the others from being sent.
        pending.sort_by_key(|(_, act)| act.status == Status::Unknown);
        let mut is_silent = false;
        for acts in pending.chunks_mut(APPLIES_AT_ONCE) {
            if !is_silent {
                join_all(acts.iter_mut().map(|(_, act)| act.apply(services, service, who, because))).await;
            }
            for (position, act) in acts {
                if act.status == Status::WouldApply {
                    act.status = Status::NotSent;
                }
                is_silent |= act.status == Status::Unknown;
                progress(*position, act);
            }
        }
    }
}
