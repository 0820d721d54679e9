//! Stores previews and jobs in the dead-letter bucket, as `preview.<token>` and `operation.<id>`. These keys have two
//! tokens, so no dead-letter pattern matches them.

use std::time::Duration;

use protocol::operation::{Action, Overview, StartRequest, TOKEN_SECONDS};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::job::{Job, Member, State};
use crate::base::context::ServiceContext;
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, StoredEntry};
use crate::store::operation::{LISTED_MAX, OperationError, RETENTION_DAYS, sanitize_reason};

/// How often a write is retried after a revision conflict.
const RACES_MAX: u32 = 5;

/// The previews and jobs of a service. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct JobEntries(Bucket);

/// A previewed set of dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PreviewedSet {
    action: Action,
    /// In the order of the work.
    members: Vec<Member>,
    /// The job that has used this preview. No other may use it.
    used_by: Option<Uuid>,
}

impl JobEntries {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self(bucket)
    }

    /// Remembers a set for a while, under a token.
    pub(super) async fn remember(&self, token: Uuid, action: Action, members: Vec<Member>) -> Result<(), KvError> {
        let shown = PreviewedSet { action, members, used_by: None };
        let lives = Lifetime::For(Duration::from_secs(u64::from(TOKEN_SECONDS)));
        self.0.create(&preview_key(token), &shown, lives).await.map(drop)
    }

    /// Records the job once, if its set still matches the preview. The second value is whether this call started it.
    ///
    /// # Errors
    /// [`OperationError`]; nothing has been done then.
    pub(super) async fn begin(
        &self,
        request: &StartRequest,
        action: Action,
        context: &ServiceContext,
    ) -> Result<(StoredEntry<Job>, bool), OperationError> {
        if let Some(known) = self.find(request.operation_id).await? {
            return same(known, request, action);
        }
        let key = preview_key(request.token);
        let shown = self.0.get::<PreviewedSet>(&key).await?.filter(|shown| shown.value.action == action);
        let Some(Found { value: shown, revision }) = shown else { return Err(OperationError::UnknownToken(action)) };
        // If the same id has used the preview, its process died before recording the job.
        if shown.used_by.is_some_and(|id| id != request.operation_id) {
            return Err(OperationError::UnknownToken(action));
        }
        if !self.is_as_shown(&shown.members).await? {
            return Err(OperationError::Changed);
        }
        let total = shown.members.len();
        let used = PreviewedSet { used_by: Some(request.operation_id), ..shown };
        match self.0.update(&key, &used, revision, retained()).await {
            Err(KvError::Conflict { .. }) => return Err(OperationError::UnknownToken(action)),
            used => used?,
        };
        // A discard runs in the process that serves the request; a redrive in whichever replica takes it.
        let owner = (action == Action::Discard).then_some(context.instance);
        let job = Job::new(request, action, total, context.clock.now(), owner);
        match self.0.create(&job_key(request.operation_id), &job, Lifetime::OfBucket).await {
            Err(KvError::Conflict { .. }) => {
                let known = self.find(request.operation_id).await?;
                same(known.ok_or(OperationError::Unknown(request.operation_id))?, request, action)
            }
            created => {
                created?;
                tracing::info!(
                    operation = %request.operation_id,
                    action = action.as_str(),
                    members = total,
                    reason = sanitize_reason(&request.reason),
                    who = sanitize_reason(&request.who),
                    "an operation was requested"
                );
                let placed = self.find(request.operation_id).await?;
                Ok((placed.ok_or(OperationError::Unknown(request.operation_id))?, true))
            }
        }
    }

    /// Whether every dead letter still has its previewed revision.
    async fn is_as_shown(&self, members: &[Member]) -> Result<bool, KvError> {
        let places = members.iter().map(|member| member.place.clone()).collect();
        let now = self.0.read_each::<serde_json::Value>(places).await?;
        let is_there =
            |member: &Member| now.iter().any(|letter| letter.key == member.place && letter.revision == member.revision);
        Ok(members.iter().all(is_there))
    }

    pub(super) async fn find(&self, operation_id: Uuid) -> Result<Option<StoredEntry<Job>>, KvError> {
        self.0.read(&job_key(operation_id)).await
    }

    /// The members of a job; none when its set is forgotten.
    pub(super) async fn members(&self, job: &Job) -> Result<Vec<Member>, KvError> {
        let shown = self.0.get::<PreviewedSet>(&preview_key(job.token)).await?;
        Ok(shown.map(|shown| shown.value.members).unwrap_or_default())
    }

    /// All jobs, the newest first.
    pub(super) async fn all(&self) -> Result<Vec<Job>, KvError> {
        let mut jobs = Vec::from_iter(self.0.read_all::<Job>("operation.*").await?.into_iter().map(|job| job.value));
        jobs.sort_unstable_by_key(|job| std::cmp::Reverse(job.requested_at));
        Ok(jobs)
    }

    /// The last jobs, the newest first.
    pub(super) async fn list(&self) -> Result<Vec<Overview>, KvError> {
        let most = usize::try_from(LISTED_MAX).unwrap_or(usize::MAX);
        Ok(self.all().await?.iter().take(most).map(Job::overview).collect())
    }

    /// The ids of all jobs.
    pub(super) async fn ids(&self) -> Result<Vec<Uuid>, KvError> {
        let keys = self.0.keys("operation.*").await?;
        Ok(keys.iter().filter_map(|key| key.strip_prefix("operation.")?.parse().ok()).collect())
    }

    /// The last write to the bucket.
    pub(super) async fn last_write(&self) -> Result<u64, KvError> {
        self.0.last_write().await
    }

    /// Writes a job's progress over the revision that was read. An ended job expires after the retention period.
    pub(super) async fn write(&self, read: &StoredEntry<Job>, job: Job) -> Result<StoredEntry<Job>, KvError> {
        let lives = if job.is_running() { Lifetime::OfBucket } else { retained() };
        let revision = self.0.update(&read.key, &job, read.revision, lives).await?;
        Ok(StoredEntry { key: read.key.clone(), value: job, revision, written_at: read.written_at })
    }

    /// Stops a running job, and returns its state.
    ///
    /// # Errors
    /// When there is none of that id.
    pub(super) async fn stop(
        &self,
        operation_id: Uuid,
        who: &str,
        context: &ServiceContext,
    ) -> Result<Job, OperationError> {
        let mut races = 0;
        loop {
            let Some(found) = self.find(operation_id).await? else {
                return Err(OperationError::Unknown(operation_id));
            };
            if !found.value.is_running() {
                return Ok(found.value);
            }
            let mut stopped = found.value.clone();
            stopped.end(State::Stopped, Some(format!("stopped by {}", sanitize_reason(who))), context.clock.now());
            match self.write(&found, stopped).await {
                Err(KvError::Conflict { .. }) if races < RACES_MAX => races += 1,
                Err(error) => return Err(error.into()),
                Ok(stopped) => {
                    tracing::info!(operation = %operation_id, who, "an operation was stopped");
                    return Ok(stopped.value);
                }
            }
        }
    }
}

/// Checks that the existing job with this id matches the request.
fn same(
    known: StoredEntry<Job>,
    request: &StartRequest,
    action: Action,
) -> Result<(StoredEntry<Job>, bool), OperationError> {
    if known.value.is(request, action) { Ok((known, false)) } else { Err(OperationError::Taken(request.operation_id)) }
}

fn retained() -> Lifetime {
    Lifetime::For(Duration::from_secs(86_400 * u64::from(RETENTION_DAYS.unsigned_abs())))
}

fn preview_key(token: Uuid) -> String {
    format!("preview.{token}")
}

fn job_key(operation_id: Uuid) -> String {
    format!("operation.{operation_id}")
}
