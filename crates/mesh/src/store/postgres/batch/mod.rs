//! Runs many deliveries in one transaction: one claim, the handlers in sequence, one insert of their events, one commit.
//!
//! This is a fast path for first deliveries. A handler that fails before it has sent any SQL leaves the batch with its failure. When
//! one fails later or is not plain, the transaction is rolled back, and the others run again without it. Its delivery then uses no
//! attempt and is delivered alone, which determines its outcome.

pub(crate) mod parts;
mod reruns;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::Instant;
use tracing::Instrument;

use super::SqlInbox;
use super::claims::{self, Claimant};
use crate::base::failpoints;
use crate::base::patience::HandlerTimeout;
use crate::delivery::execution::panic_error;
use crate::delivery::{BatchError, Unit, Verdict};
use crate::handler::failure::Failure;
use crate::handler::kind::HandlerKind;
use crate::handler::subscriber::Handled;
use crate::handler::tx::{Interruption, Origin, Tx, Writes};
use crate::outbox::flows;
use crate::postgres::errors::{database_error, is_outage};
use crate::postgres::watchdog::{HANDLER_MAX, Watchdog};
use parts::{Handler, Part};

pub(crate) use reruns::transaction;

/// The reason why a shared transaction failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error("a handler took longer than {0:?}")]
    TimedOut(Duration),
    /// Its error is logged when it runs alone.
    #[error("a handler failed")]
    Failed(Failure),
    #[error(transparent)]
    Interrupted(#[from] Interruption),
}

/// How far a transaction has come, as indexes of its units.
#[derive(Debug, Default)]
struct Progress {
    succeeded: Vec<usize>,
    /// The units of the handler that has begun, and not succeeded.
    running: Vec<usize>,
}

/// Runs one transaction. `parts_of` gives the calls for the units that it has claimed.
pub(crate) async fn attempt(
    inbox: &SqlInbox,
    units: &[Unit],
    writes: Writes,
    parts_of: impl FnOnce(&[bool]) -> Vec<Part>,
) -> Result<Vec<Option<Verdict>>, Broken> {
    tracked_attempt(inbox, units, writes, parts_of, &mut Progress::default()).await
}

async fn tracked_attempt(
    inbox: &SqlInbox,
    units: &[Unit],
    writes: Writes,
    parts_of: impl FnOnce(&[bool]) -> Vec<Part>,
    progress: &mut Progress,
) -> Result<Vec<Option<Verdict>>, Broken> {
    let mut tx = Tx::begin_shared(&inbox.database, &inbox.context, writes).await?;
    match in_transaction(&mut tx, units, parts_of, progress).await {
        Ok(verdicts) if verdicts.iter().any(Option::is_some) => {
            failpoints::hit("consume.before_commit");
            tx.commit().await?;
            Ok(verdicts)
        }
        Ok(verdicts) => {
            tx.rollback().await?;
            Ok(verdicts)
        }
        Err(broken) => {
            tx.rollback().await?;
            Err(broken)
        }
    }
}

async fn in_transaction(
    tx: &mut Tx,
    units: &[Unit],
    parts_of: impl FnOnce(&[bool]) -> Vec<Part>,
    progress: &mut Progress,
) -> Result<Vec<Option<Verdict>>, Broken> {
    let claimants: Vec<Claimant<'_>> = units.iter().map(claimant).collect();
    let claimed = claims::claim_all(tx, &claimants).await?;
    let events: Vec<_> = units.iter().filter_map(|unit| unit.incoming.metadata().ok()).collect();
    flows::remember(tx, &events).await?;
    failpoints::hit("consume.after_inbox_insert");
    let watchdog = tx.watch_handlers().await?;
    let handled = run_all(tx, units, parts_of(&claimed), progress, &watchdog).await;
    match handled {
        Err(Broken::TimedOut(_)) => watchdog.interrupt().await,
        _ => watchdog.stop().await,
    }
    let handled = handled?;
    failpoints::hit("consume.after_effect_before_outbox");
    let open = |index: &usize| claimed[*index] && handled[*index].is_none();
    let open: Vec<_> = (0..units.len()).filter(open).map(|index| claimants[index]).collect();
    if !open.is_empty() {
        claims::unclaim(tx, &open).await?;
    }
    let without = |(index, handled): (usize, &Option<Handled>)| match handled {
        Some(Handled::NoEffect(reason)) => Some((claimants[index], *reason)),
        _ => None,
    };
    let (without, reasons): (Vec<_>, Vec<_>) = handled.iter().enumerate().filter_map(without).unzip();
    if !without.is_empty() {
        claims::record_no_effects(tx, &without, &reasons).await?;
    }
    Ok(handled.into_iter().map(|handled| handled.map(Verdict::from)).collect())
}

/// Calls the handlers of the claimed units. None for each unit that is left to a transaction of its own.
async fn run_all(
    tx: &mut Tx,
    units: &[Unit],
    parts: Vec<Part>,
    progress: &mut Progress,
    watchdog: &Watchdog,
) -> Result<Vec<Option<Handled>>, Broken> {
    let mut all = vec![None; units.len()];
    for part in parts {
        if !tx.has_room() {
            break;
        }
        progress.running.clone_from(&part.units);
        let part_begun = Instant::now();
        let running = AssertUnwindSafe(run(tx, part, units)).catch_unwind();
        let ended = watchdog.wait_for(running).await.ok_or(Broken::TimedOut(HANDLER_MAX))?;
        charge(progress.running.iter().map(|&index| &units[index]), part_begun);
        match ended.unwrap_or_else(|panic| Err(Broken::Failed(Failure::Retry(panic_error(&*panic))))) {
            Ok(handled) => {
                for (&index, handled) in progress.running.iter().zip(handled) {
                    all[index] = Some(handled);
                }
                progress.succeeded.append(&mut progress.running);
            }
            Err(Broken::Failed(failure)) if tx.discard_handler() => {
                // The failure of a call with several events does not show whose it is. That of another database may be an outage.
                if let ([index], None) = (&progress.running[..], database_error(failure.error())) {
                    let Unit { subscriber, incoming, .. } = &units[*index];
                    incoming.batch_failures.insert(subscriber.name(), failure);
                }
                progress.running.clear();
            }
            Err(broken) => return Err(broken),
        }
    }
    let handlers_ended = Instant::now();
    watchdog.wait_for(tx.send_deferred()).await.ok_or(Broken::TimedOut(HANDLER_MAX))??;
    charge(units.iter(), handlers_ended);
    Ok(all)
}

/// Divides the time since `begun` among the handlers of the units.
fn charge<'a>(units: impl ExactSizeIterator<Item = &'a Unit>, begun: Instant) {
    let each = begun.elapsed() / u32::try_from(units.len().max(1)).unwrap_or(u32::MAX);
    units.for_each(|unit| unit.incoming.handler_time.add(each));
}

/// Runs one part. After an error, [discard](Tx::discard_handler) it or roll the transaction back.
pub(crate) async fn run(tx: &mut Tx, part: Part, units: &[Unit]) -> Result<Vec<Handled>, Broken> {
    let Some(first) = part.units.first().map(|&index| &units[index]) else { return Ok(Vec::new()) };
    let origin = match part.units[..] {
        [_] => first.incoming.metadata().map_or(Origin::Batch, Origin::from),
        _ => Origin::Batch,
    };
    if first.subscriber.kind() == HandlerKind::Batch {
        tx.extend_lock_timeout().await?;
    }
    let interrupt = first.span.in_scope(|| tx.begin_handler(first.subscriber.name(), origin));
    let handled = interrupt.guard(async {
        match part.handler {
            Handler::One(prepared) => prepared.run(tx).await.map(|handled| vec![handled]),
            Handler::Many(prepared) => prepared.run(tx).await,
        }
    });
    // A handler that times out is abandoned, and the transaction ends with it.
    let timeout = first.subscriber.policy().timeout;
    let limit = HandlerTimeout::new(timeout);
    let ended = limit.wait_for(limit.attach(handled.instrument(first.span.clone()))).await;
    tx.end_handler();
    ended.ok_or(Broken::TimedOut(timeout))??.map_err(Broken::Failed)
}

fn claimant(unit: &Unit) -> Claimant<'_> {
    let subscriber = unit.subscriber.name();
    let key = unit.incoming.key();
    Claimant { event_id: unit.incoming.id(), subscriber, key, content: unit.incoming.content() }
}

impl From<Broken> for BatchError {
    fn from(broken: Broken) -> Self {
        match broken {
            Broken::Database(error) if is_outage(&error) => Self::Outage(error.to_string()),
            other => Self::Failed(other.to_string()),
        }
    }
}
