//! Holds a lost transaction that cannot be redone, for an operator. Its events stay published, and a dead letter explains the
//! divergence.

use std::sync::Arc;

use capture::StoredEvent;
use uuid::Uuid;

use super::RecoveryError;
use super::sent::{self, Fence};
use crate::base::context::ServiceContext;
use crate::delivery::dead_letter::{DIVERGED, DeadLetter, State};
use crate::delivery::{ErasedSubscriber, Incoming};
use crate::handler::tx::{Database, Tx};
use crate::outbox::held::{self, Diverged};
use crate::store::postgres::dead_letter;

/// The delivery that the lost transaction handled.
pub(super) struct Cause {
    pub(super) subscriber: Arc<dyn ErasedSubscriber>,
    pub(super) incoming: Arc<Incoming>,
    /// The delivery's existing dead letter, if the lost transaction was its redrive.
    pub(super) letter: Option<i64>,
}

/// Says what is held besides a transaction's events and their keys.
pub(super) enum Subject {
    Events,
    /// The delivery that it handled, with its key.
    Delivery(Cause),
    /// The key of what an operator's act had changed.
    Key(String),
}

/// Holds the events of a transaction that has diverged. `now` says what it does instead.
pub(super) async fn hold(
    database: Database,
    context: Arc<ServiceContext>,
    fence: Arc<Fence>,
    events: Vec<StoredEvent>,
    cause: Option<Cause>,
    now: String,
) -> Result<(), RecoveryError> {
    let detail = Diverged::new(&Vec::from_iter(events.iter().map(sent::published)), now).to_string();
    with_detail(database, context, fence, events, cause.map_or(Subject::Events, Subject::Delivery), detail).await
}

/// Records the events, the dead letter and the hold in one transaction.
pub(super) async fn with_detail(
    database: Database,
    context: Arc<ServiceContext>,
    fence: Arc<Fence>,
    events: Vec<StoredEvent>,
    subject: Subject,
    detail: String,
) -> Result<(), RecoveryError> {
    let Some(first) = events.first() else { return Ok(()) };
    let published: Vec<_> = events.iter().map(sent::published).collect();
    let mut tx = Tx::begin_redo(&database, &context, first).await?;
    if !fence.holds(&mut tx).await? {
        tx.rollback().await?;
        return Err(RecoveryError::NotOurs);
    }
    for event in &events {
        sent::record(&mut tx, &fence, event).await?;
    }
    let letter = store_dead_letter(&mut tx, &context, first, &subject, &detail).await?;
    held::insert(&mut tx, letter, &published).await?;
    sent::restore_key(&mut tx, first).await?;
    tx.commit().await?;
    tracing::error!(emitter = first.emitter(), key = first.metadata().key, "a lost transaction is held");
    Ok(())
}

/// Stores the dead letter, and returns its event id and subscriber. Without a delivery, the first event itself is dead-lettered.
async fn store_dead_letter<'a>(
    tx: &mut Tx,
    context: &ServiceContext,
    first: &'a StoredEvent,
    subject: &Subject,
    detail: &str,
) -> sqlx::Result<(Uuid, &'a str)> {
    if let Subject::Delivery(Cause { subscriber, incoming, letter }) = subject {
        let is_kept = match letter {
            Some(id) => mark(tx, *id, detail).await?,
            None => insert(tx, context, subscriber.name(), incoming, incoming.key(), detail).await?,
        };
        if is_kept {
            return Ok((incoming.id(), subscriber.name()));
        }
    }
    let incoming = Incoming::new(first.raw().clone(), first.sequence(), first.stored_at(), false);
    let key = if let Subject::Key(key) = subject { key } else { incoming.key() };
    insert(tx, context, first.emitter(), &incoming, key, detail).await?;
    Ok((incoming.id(), first.emitter()))
}

/// Makes a dead letter of a saga's step that would run without a lost correction of its state.
pub(super) async fn behind_correction(
    database: Database,
    context: Arc<ServiceContext>,
    Cause { subscriber, incoming, .. }: Cause,
) -> sqlx::Result<()> {
    let detail = "it follows a correction of its saga's state that was lost; settle that first, and redrive this";
    let mut tx = Tx::begin_upkeep(&database, &context, subscriber.name(), incoming.id()).await?;
    insert(&mut tx, &context, subscriber.name(), &incoming, incoming.key(), detail).await?;
    tx.commit().await
}

async fn insert(
    tx: &mut Tx,
    context: &ServiceContext,
    subscriber: &str,
    incoming: &Incoming,
    key: &str,
    detail: &str,
) -> sqlx::Result<bool> {
    let letter = DeadLetter {
        subscriber,
        event_id: incoming.id(),
        event_type: &incoming.event_type_text(),
        key,
        correlation_id: incoming.metadata().ok().map(|metadata| metadata.correlation_id),
        state: State::Dead,
        reason: DIVERGED,
        detail,
        attempts: 1,
        behind: None,
        retry_after: None,
        is_queued: false,
        holds_key: false,
        tenant: None,
        raw: incoming.raw(),
        stream_sequence: incoming.stream_sequence(),
        build: context.build,
    };
    dead_letter::insert(&mut **tx, &letter).await
}

async fn mark(tx: &mut Tx, letter: i64, detail: &str) -> sqlx::Result<bool> {
    let marked = sqlx::query!(
        r#"
        update mesh.dead_letter
        set state = 'dead', reason = $2, detail = $3, retry_at = null, discarded_at = null, discarded_by = null,
            discard_reason = null
        where id = $1
        "#,
        letter,
        DIVERGED,
        detail.replace('\0', "\u{fffd}"),
    );
    Ok(marked.execute(&mut **tx).await?.rows_affected() == 1)
}
