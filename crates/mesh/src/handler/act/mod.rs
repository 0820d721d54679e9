//! The parts of an operator's acts that a control request, a recovery and a replay share.

pub(crate) mod correction;
pub(crate) mod edit;
pub(crate) mod offer;

use std::sync::Arc;

use anyhow::{Context, anyhow};
use capture::StoredEvent;
use envelope::FlowContext;
use protocol::act::{Done, EMITTER, Edit, Record};
use sqlx::PgPool;
use time::OffsetDateTime;

use super::failure::Failure;
use super::saga::outline::SagaOutline;
use super::saga::table;
use super::tx::Tx;
use crate::base::context::ServiceContext;
use crate::outbox::schedule::{self, timers};
use correction::Correction;
use offer::Offer;

/// A service's declarations that only acts need.
#[derive(Default)]
pub(crate) struct ActRules {
    pub(crate) offers: Vec<Offer>,
    /// The names of the personal fields that the service itself knows.
    pub(crate) personal: Vec<&'static str>,
}

/// Repeats what an act has done to a scheduled event at `time`. Any other act does nothing here.
pub(crate) async fn repeat_on_timer(tx: &mut Tx, done: &Done, time: Option<OffsetDateTime>) -> sqlx::Result<()> {
    match done {
        Done::Fired { key, event_id, .. } => timers::bring_forward(tx, key, *event_id, time).await,
        Done::Unscheduled { key, event_id, .. } => schedule::remove(tx, key, *event_id).await,
        _ => Ok(()),
    }
}

/// Carries a captured act out in a sandbox, and publishes its record again. Returns false for an act that has only
/// published, whose events the replay takes from its file.
///
/// A correction sets the values that its record has. The others come with the state that the capture has for the next
/// step.
pub(crate) async fn replay(
    pool: &PgPool,
    context: &Arc<ServiceContext>,
    sagas: &[SagaOutline],
    record: &StoredEvent,
) -> anyhow::Result<bool> {
    let metadata = record.metadata();
    let Record { done, .. } = Record::read(metadata, &record.raw().body).context("the act's record cannot be read")?;
    let correction = match &done {
        Done::Fired { .. } | Done::Unscheduled { .. } => None,
        Done::Corrected { saga, key, changes, .. } => {
            let edits: Vec<Edit> = changes.iter().filter_map(edit::of_change).collect();
            replayed_correction(pool, sagas.iter().find(|it| it.name == saga), key, &edits).await?
        }
        _ => return Ok(false),
    };
    let mut tx = Tx::begin_upkeep(&pool.clone().into(), context, EMITTER, metadata.id).await?;
    let again = tx.enter_act(metadata.id, metadata.correlation_id, FlowContext::of(metadata).headers().collect())?;
    if !tx.claim_act(metadata.id).await? {
        tx.rollback().await?;
        return Ok(true);
    }
    repeat_on_timer(&mut tx, &done, None).await?;
    if let Some(correction) = correction {
        correction.store(&mut tx).await?.context("the saga's state has changed during its correction")?;
    }
    tx.record_act(&again, record.raw().body.clone())?;
    tx.commit().await?;
    Ok(true)
}

/// `None` if the code under test has no such state, or the edits do not fit it. The steps that follow show what that
/// changes.
async fn replayed_correction(
    pool: &PgPool,
    saga: Option<&SagaOutline>,
    key: &str,
    edits: &[Edit],
) -> anyhow::Result<Option<Correction>> {
    let Some(saga) = saga else { return Ok(None) };
    let Some(row) = table::read(pool, saga.name, key).await? else { return Ok(None) };
    match Correction::new(saga, row, edits).await {
        Ok(correction) => Ok(Some(correction)),
        Err(Failure::Reject(_)) => Ok(None),
        Err(failure) => Err(anyhow!("{failure}")),
    }
}
