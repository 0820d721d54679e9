//! Leases a job to one process, and records its progress. Every write of the job's entry renews the lease, and a job that its
//! owner has not written for [`LEASE`] can be taken over.

use protocol::operation::{Action, Progress, StartRequest};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::job::{Job, Member, State};
use super::redriver::KvRedriver;
use crate::base::patience;
use crate::nats::bucket::{KvError, StoredEntry};
use crate::store::operation::OperationError;
use crate::store::redrive::jobs::{Jobs, LEASE, RENEW_EVERY, wait_to_try_again};
use crate::store::redrive::{End, LetterOutcome};

/// A job that this process works on.
pub(crate) struct LeasedJob {
    entry: StoredEntry<Job>,
    members: Vec<Member>,
    written: Instant,
}

/// A member, and its job as it stood when the member's turn came.
pub(crate) struct Turn {
    member: Member,
    job: Job,
}

impl Jobs for KvRedriver {
    type Error = KvError;
    type Job = LeasedJob;
    type Member = Turn;

    async fn take(&self) -> Result<Option<LeasedJob>, KvError> {
        let last_write = self.jobs.last_write().await?;
        if self.local().jobs_idle_at == Some(last_write) {
            return Ok(None);
        }
        let running = self.running().await?;
        self.local().jobs_idle_at = running.is_empty().then_some(last_write);
        self.local().foreign.retain(|id| running.iter().any(|job| job.value.operation_id == *id));
        for job in running {
            let is_foreign = job.value.owner.is_some() && !self.owns(&job.value);
            if is_foreign && self.local().foreign.at(job.value.operation_id, job.revision) < patience::limit(LEASE) {
                continue;
            }
            match self.jobs.write(&job, job.value.owned_by(Some(self.engine.context().instance))).await {
                Err(KvError::Conflict { .. }) => {}
                taken => return self.leased(taken?).await.map(Some),
            }
        }
        Ok(None)
    }

    fn rate(job: &LeasedJob) -> Option<u32> {
        let Job { action, rate_per_second, .. } = job.entry.value;
        (action == Action::Redrive).then_some(rate_per_second.into())
    }

    async fn renew(&self, job: &mut LeasedJob) -> Result<bool, KvError> {
        match self.write(job, job.entry.value.clone()).await {
            Err(KvError::Conflict { .. }) => self.read_again(job).await?,
            written => written?,
        }
        Ok(job.entry.value.is_running() && self.owns(&job.entry.value))
    }

    async fn next(&self, job: &mut LeasedJob) -> Result<Option<Turn>, KvError> {
        let is_ours = job.entry.value.is_running() && self.owns(&job.entry.value);
        if !is_ours || (job.written.elapsed() >= RENEW_EVERY && !self.renew(job).await?) {
            return Ok(None);
        }
        let mut current = job.entry.value.clone();
        if let Some(member) = job.members.get(current.done) {
            return Ok(Some(Turn { member: member.clone(), job: current }));
        }
        current.end(
            State::Stopped,
            Some("its list of dead letters is gone; preview them again".to_owned()),
            self.now(),
        );
        self.write(job, current).await.map(|()| None)
    }

    async fn apply(&self, Turn { member, job }: &Turn) -> Result<End, KvError> {
        if job.action == Action::Discard {
            self.discard_member(member, job).await
        } else {
            self.redrive_member(member, job).await
        }
    }

    /// Tries until the outcome is known to be recorded: applying the job to the member again could repeat an effect.
    async fn conclude(
        &self,
        job: &mut LeasedJob,
        step: &Turn,
        outcome: &LetterOutcome,
        soft: &CancellationToken,
    ) -> Result<(), KvError> {
        // A process that takes the job over determines this member's outcome on its own.
        while job.entry.value.done == step.job.done && self.owns(&job.entry.value) {
            let mut concluded = job.entry.value.clone();
            concluded.conclude(&step.member, outcome, self.now());
            // A write whose result is unknown conflicts with the next one, if it was stored.
            let written = match self.write(job, concluded).await {
                Err(KvError::Conflict { .. }) => self.read_again(job).await,
                written => written,
            };
            if let Err(error) = written {
                if soft.is_cancelled() {
                    return Err(error);
                }
                tracing::warn!(%error, letter = step.member.id, "a dead letter's outcome could not be recorded yet");
                wait_to_try_again(soft).await;
            }
        }
        Ok(())
    }

    async fn resign(&self, job: &mut LeasedJob) -> Result<(), KvError> {
        self.write(job, job.entry.value.owned_by(None)).await
    }
}

impl KvRedriver {
    /// Records a discard and runs it at once.
    pub(super) async fn discard_now(&self, request: &StartRequest) -> Result<Progress, OperationError> {
        let (entry, is_new) = self.jobs.begin(request, Action::Discard, self.engine.context()).await?;
        if !is_new {
            return Ok(entry.value.progress());
        }
        let mut job = self.leased(entry).await?;
        self.engine.work_on(self, &mut job, &CancellationToken::new()).await?;
        Ok(job.entry.value.progress())
    }

    /// Returns the running jobs, oldest first, except those that a request in this process is running inline.
    pub(super) async fn running(&self) -> Result<Vec<StoredEntry<Job>>, KvError> {
        let mut running = Vec::new();
        for id in self.jobs.ids().await? {
            let is_of_interest = {
                let local = self.local();
                !local.ended.contains(&id) && !local.answering.contains(&id)
            };
            if !is_of_interest {
                continue;
            }
            match self.jobs.find(id).await? {
                Some(job) if job.value.is_running() => running.push(job),
                _ => drop(self.local().ended.insert(id)),
            }
        }
        running.sort_unstable_by_key(|job| (job.value.requested_at, job.value.operation_id));
        Ok(running)
    }

    fn owns(&self, job: &Job) -> bool {
        job.owner == Some(self.engine.context().instance)
    }

    async fn leased(&self, entry: StoredEntry<Job>) -> Result<LeasedJob, KvError> {
        Ok(LeasedJob { members: self.jobs.members(&entry.value).await?, entry, written: Instant::now() })
    }

    async fn write(&self, job: &mut LeasedJob, changed: Job) -> Result<(), KvError> {
        job.entry = self.jobs.write(&job.entry, changed).await?;
        job.written = Instant::now();
        Ok(())
    }

    /// Rereads the job. If it is gone, the last known state stays, without an owner.
    async fn read_again(&self, job: &mut LeasedJob) -> Result<(), KvError> {
        match self.jobs.find(job.entry.value.operation_id).await? {
            Some(entry) => job.entry = entry,
            None => job.entry.value.owner = None,
        }
        Ok(())
    }
}
