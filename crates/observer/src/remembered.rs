//! The redrives and discards that services have last reported, so that a flow's page keeps them while a service is down.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use uuid::Uuid;

use crate::view::LetterAct;

const FLOWS_MAX: usize = 1_000;

type ByFlowAndService = BTreeMap<(Uuid, String), Vec<LetterAct>>;

/// Unmasked, and only in memory.
#[derive(Debug, Default)]
pub(crate) struct RememberedActs(Mutex<ByFlowAndService>);

impl RememberedActs {
    pub(crate) fn get(&self, flow: Uuid, service: &str) -> Vec<LetterAct> {
        self.lock().get(&(flow, service.to_owned())).cloned().unwrap_or_default()
    }

    pub(crate) fn set(&self, flow: Uuid, service: &str, acts: &[LetterAct]) {
        let mut all = self.lock();
        let key = (flow, service.to_owned());
        all.remove(&key);
        if acts.is_empty() {
            return;
        }
        if all.len() >= FLOWS_MAX {
            all.pop_first();
        }
        all.insert(key, acts.to_vec());
    }

    /// Forgets all, since an error or a reason of any flow may quote what is erased.
    pub(crate) fn erase(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, ByFlowAndService> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
