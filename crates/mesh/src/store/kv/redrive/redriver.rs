//! The dead-letter store of a service without a database, and the state that its process has beside the buckets.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use envelope::Timestamp;
use protocol::dead::{Details, Filter, LIMIT_MAX, Page, Preview, Summary};
use protocol::history::{Entry, Subject};
use protocol::operation::{Action, Overview, Progress, StartRequest};
use protocol::rehearsal::{Rehearsal, Rehearsed};
use tokio::time::Instant;
use uuid::Uuid;

use super::job_entries::JobEntries;
use super::read;
use crate::delivery::{Delivery, Registry};
use crate::handler::kv::Kv;
use crate::nats::bucket::KvError;
use crate::store::DeadLetterStore;
use crate::store::kv::KvInbox;
use crate::store::kv::dead_letters::Letters;
use crate::store::kv::standing::RevisionAges;
use crate::store::operation::{OperationError, validate};
use crate::store::redrive::Engine;

/// Reruns dead letters: the members of jobs, and parked ones whose predecessor is resolved.
pub(crate) struct KvRedriver {
    pub(super) engine: Engine<KvInbox>,
    pub(super) jobs: JobEntries,
    local: Mutex<LocalState>,
}

#[derive(Debug, Default)]
pub(super) struct LocalState {
    /// Jobs that others work on.
    pub(super) foreign: RevisionAges<Uuid>,
    /// Jobs that have ended: there is nothing to read about them any more.
    pub(super) ended: HashSet<Uuid>,
    /// Jobs that a request in this process is running inline.
    pub(super) answering: HashSet<Uuid>,
    /// The bucket's last sequence before a poll that found no running job.
    pub(super) jobs_idle_at: Option<u64>,
    /// The bucket's last sequence before a poll that found no delivery that can become due without a write.
    pub(super) retries_idle_at: Option<u64>,
    /// Dead letters that wait for their retry time.
    pub(super) waiting: RevisionAges<String>,
    /// Keys whose first dead letter waits for its retry time, and until when they are skipped.
    pub(super) skip_until: HashMap<String, Instant>,
    /// Keys that have a dead letter running.
    pub(super) locked_keys: HashSet<String>,
}

impl KvRedriver {
    pub(super) fn inbox(&self) -> &KvInbox {
        &self.engine.delivery.inbox
    }

    pub(super) fn letters(&self) -> &Letters {
        self.inbox().letters()
    }

    pub(super) fn now(&self) -> Timestamp {
        self.engine.context().clock.now()
    }

    pub(super) fn local(&self) -> MutexGuard<'_, LocalState> {
        // The state is consistent between any two statements, so a poisoned lock is safe to use.
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self) {
        self.local().skip_until.clear();
        self.engine.wake();
    }
}

impl DeadLetterStore for KvRedriver {
    type Inbox = KvInbox;

    fn new(registry: Registry<Kv>, delivery: Delivery<KvInbox>) -> Arc<Self> {
        let jobs = JobEntries::new(delivery.inbox.letters().bucket().clone());
        Arc::new(Self { engine: Engine::new(registry, delivery), jobs, local: Mutex::default() })
    }

    fn engine(&self) -> &Engine<KvInbox> {
        &self.engine
    }

    /// Refuses each dead letter and not the request, so that a rehearsal across services passes if there are none here.
    async fn rehearse(&self, filter: &Filter) -> Result<Rehearsal, OperationError> {
        let refused = |Summary { id, subscriber, .. }| {
            let detail = "without a database, its effects cannot be rolled back".to_owned();
            Rehearsed { id, subscriber, outcome: "refused".to_owned(), detail, events: Vec::new() }
        };
        let letters = self.list(filter, None, LIMIT_MAX).await?.letters.into_iter().rev().map(refused).collect();
        Ok(Rehearsal { letters, not_run: 0, left_out: 0 })
    }

    async fn list(&self, filter: &Filter, cursor: Option<i64>, limit: u16) -> Result<Page, KvError> {
        read::list(self.inbox(), filter, cursor, limit).await
    }

    async fn show(&self, id: i64) -> Result<Option<Details>, KvError> {
        read::show(self.inbox(), id).await
    }

    async fn preview(&self, action: Action, filter: &Filter) -> Result<Preview, KvError> {
        self.plan(action, filter).await
    }

    async fn redrive(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        validate(request)?;
        let begun = self.jobs.begin(request, Action::Redrive, self.engine.context()).await;
        self.wake();
        begun.map(|(job, _)| job.value.progress())
    }

    /// If this process ends in the middle, another one finishes the job.
    async fn discard(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        validate(request)?;
        self.local().answering.insert(request.operation_id);
        let done = self.discard_now(request).await;
        self.local().answering.remove(&request.operation_id);
        // The deliveries that were parked behind them can run now.
        self.wake();
        done
    }

    async fn operations(&self) -> Result<Vec<Overview>, KvError> {
        self.jobs.list().await
    }

    async fn progress(&self, operation_id: Uuid) -> Result<Progress, OperationError> {
        let found = self.jobs.find(operation_id).await?.ok_or(OperationError::Unknown(operation_id))?;
        Ok(found.value.progress())
    }

    async fn history(&self, subject: &Subject) -> Result<Vec<Entry>, KvError> {
        self.read_history(subject).await
    }

    async fn stop(&self, operation_id: Uuid, who: &str) -> Result<Progress, OperationError> {
        Ok(self.jobs.stop(operation_id, who, self.engine.context()).await?.progress())
    }
}
