//! Stores previews and operations in the dead-letter bucket, as `preview.<token>` and `operation.<id>`. These keys have two
//! tokens, so no dead-letter pattern matches them.

use std::time::Duration;

use control::operation::{Action, Overview, StartRequest, TOKEN_SECONDS};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::operation::{Member, Operation, State};
use crate::base::context::ServiceContext;
use crate::nats::bucket::{Bucket, Found, KvError, Lifetime, StoredEntry};
use crate::store::operation::{LISTED_MAX, OperationError, RETENTION_DAYS, words};

/// How often a write is retried after a revision conflict.
const RACES_MAX: u32 = 5;

/// The previews and operations of a service. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Operations(Bucket);

/// A previewed set of dead letters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Details {
    action: Action,
    /// In the order of the work.
    members: Vec<Member>,
    /// The operation that has used this preview. No other may use it.
    used_by: Option<Uuid>,
}

impl Operations {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self(bucket)
    }

    /// Remembers a set for a while, under a token.
    pub(super) async fn remember(&self, token: Uuid, action: Action, members: Vec<Member>) -> Result<(), KvError> {
        let shown = Details { action, members, used_by: None };
        let lives = Lifetime::For(Duration::from_secs(u64::from(TOKEN_SECONDS)));
        self.0.create(&preview_key(token), &shown, lives).await.map(drop)
    }

    /// Records the operation once, if its set still matches the preview. The second value is whether this call started it.
    ///
    /// # Errors
    /// [`OperationError`]; nothing has been done then.
    pub(super) async fn begin(
        &self,
        order: &StartRequest,
        action: Action,
        context: &ServiceContext,
    ) -> Result<(StoredEntry<Operation>, bool), OperationError> {
        if let Some(known) = self.find(order.operation_id).await? {
            return same(known, order, action);
        }
        let key = preview_key(order.token);
        let shown = self.0.get::<Details>(&key).await?.filter(|shown| shown.value.action == action);
        let Some(Found { value: shown, revision }) = shown else { return Err(OperationError::UnknownToken(action)) };
        // If the same id has used the preview, its process died before recording the operation.
        if shown.used_by.is_some_and(|id| id != order.operation_id) {
            return Err(OperationError::UnknownToken(action));
        }
        if !self.is_as_shown(&shown.members).await? {
            return Err(OperationError::Changed);
        }
        let total = shown.members.len();
        let used = Details { used_by: Some(order.operation_id), ..shown };
        match self.0.update(&key, &used, revision, retained()).await {
            Err(KvError::Conflict { .. }) => return Err(OperationError::UnknownToken(action)),
            used => used?,
        };
        // A discard runs in the process that serves the request; a redrive in whichever replica takes it.
        let owner = (action == Action::Discard).then_some(context.instance);
        let operation = Operation::new(order, action, total, context.clock.now(), owner);
        match self.0.create(&operation_key(order.operation_id), &operation, Lifetime::OfBucket).await {
            Err(KvError::Conflict { .. }) => {
                let known = self.find(order.operation_id).await?;
                same(known.ok_or(OperationError::Unknown(order.operation_id))?, order, action)
            }
            created => {
                created?;
                tracing::info!(
                    operation = %order.operation_id,
                    action = action.as_str(),
                    members = total,
                    reason = words(&order.reason),
                    who = words(&order.who),
                    "an operation was requested"
                );
                let placed = self.find(order.operation_id).await?;
                Ok((placed.ok_or(OperationError::Unknown(order.operation_id))?, true))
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

    pub(super) async fn find(&self, operation_id: Uuid) -> Result<Option<StoredEntry<Operation>>, KvError> {
        self.0.read(&operation_key(operation_id)).await
    }

    /// The members of an operation; none when its set is forgotten.
    pub(super) async fn members(&self, operation: &Operation) -> Result<Vec<Member>, KvError> {
        let shown = self.0.get::<Details>(&preview_key(operation.token)).await?;
        Ok(shown.map(|shown| shown.value.members).unwrap_or_default())
    }

    /// The last operations, the newest first.
    pub(super) async fn list(&self) -> Result<Vec<Overview>, KvError> {
        let mut operations = self.0.read_all::<Operation>("operation.*").await?;
        operations.sort_unstable_by_key(|operation| std::cmp::Reverse(operation.value.requested_at));
        let most = usize::try_from(LISTED_MAX).unwrap_or(usize::MAX);
        Ok(operations.iter().take(most).map(|operation| operation.value.overview()).collect())
    }

    /// The ids of all operations.
    pub(super) async fn ids(&self) -> Result<Vec<Uuid>, KvError> {
        let keys = self.0.keys("operation.*").await?;
        Ok(keys.iter().filter_map(|key| key.strip_prefix("operation.")?.parse().ok()).collect())
    }

    /// The last write to the bucket.
    pub(super) async fn last_write(&self) -> Result<u64, KvError> {
        self.0.last_write().await
    }

    /// Writes an operation's progress over the revision that was read. An ended operation expires after the retention period.
    pub(super) async fn write(
        &self,
        read: &StoredEntry<Operation>,
        operation: Operation,
    ) -> Result<StoredEntry<Operation>, KvError> {
        let lives = if operation.is_running() { Lifetime::OfBucket } else { retained() };
        let revision = self.0.update(&read.key, &operation, read.revision, lives).await?;
        Ok(StoredEntry { key: read.key.clone(), value: operation, revision, written_at: read.written_at })
    }

    /// Stops a running operation, and returns its state.
    ///
    /// # Errors
    /// When there is none of that id.
    pub(super) async fn stop(
        &self,
        operation_id: Uuid,
        who: &str,
        context: &ServiceContext,
    ) -> Result<Operation, OperationError> {
        let mut races = 0;
        loop {
            let Some(found) = self.find(operation_id).await? else {
                return Err(OperationError::Unknown(operation_id));
            };
            if !found.value.is_running() {
                return Ok(found.value);
            }
            let mut stopped = found.value.clone();
            stopped.end(State::Stopped, Some(format!("stopped by {}", words(who))), context.clock.now());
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

/// Checks that the existing operation with this id matches the request.
fn same(
    known: StoredEntry<Operation>,
    order: &StartRequest,
    action: Action,
) -> Result<(StoredEntry<Operation>, bool), OperationError> {
    if known.value.is(order, action) { Ok((known, false)) } else { Err(OperationError::Taken(order.operation_id)) }
}

fn retained() -> Lifetime {
    Lifetime::For(Duration::from_secs(86_400 * u64::from(RETENTION_DAYS.unsigned_abs())))
}

fn preview_key(token: Uuid) -> String {
    format!("preview.{token}")
}

fn operation_key(operation_id: Uuid) -> String {
    format!("operation.{operation_id}")
}
