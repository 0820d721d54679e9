//! Runs many deliveries in one transaction: one claim, the handlers in sequence, one insert of their events, one commit. Once a
//! handler has failed, each gets a savepoint ([`savepoints`]).
//!
//! This is a fast path for first deliveries, and never decides on a failure. A delivery that fails here is rolled back without
//! a trace, uses no attempt, and is delivered alone, which determines its outcome.

pub(crate) mod parts;
pub(crate) mod savepoints;

use std::time::Duration;

use tokio::time::Instant;
use tracing::Instrument;

use super::SqlInbox;
use super::claims::{self, Claimant};
use crate::base::failpoints;
use crate::base::patience::HandlerTimeout;
use crate::delivery::{BatchError, Unit, Verdict};
use crate::handler::failure::Failure;
use crate::handler::kind::Kind;
use crate::handler::subscriber::Handled;
use crate::handler::tx::limits::MayHaveWaited;
use crate::handler::tx::{Origin, Tx};
use crate::outbox::flows;
use crate::postgres::errors::{database_error, is_locked, is_outage};
use crate::postgres::watchdog::{HANDLER_MAX, Watchdog};
use parts::{Handler, Part, parts};

/// How a part ended that did not end the transaction.
pub(crate) enum Ran {
    Handled(Vec<Handled>),
    /// The handler failed and was rolled back.
    Failed,
    /// The handler timed out on a lock, or may have, and was rolled back.
    Blocked,
}

/// The reason why a shared transaction failed as a whole.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error("a handler took longer than {0:?}")]
    TimedOut(Duration),
    /// A handler failed, and without savepoints that aborts the whole transaction. Its error is logged when it runs alone.
    #[error("a handler failed")]
    Failed(Failure),
}

impl Broken {
    /// Whether savepoints would tell which delivery is at fault, and save the others.
    fn needs_savepoints(&self) -> bool {
        match self {
            Self::Database(error) => !is_outage(error),
            Self::Failed(_) => true,
            // Do not rerun the batch after a timeout: its other deliveries have already waited.
            Self::TimedOut(_) => false,
        }
    }
}

/// How much is rolled back when a handler fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Undo {
    /// Only the handler's own work, to its savepoint.
    Part,
    /// The transaction.
    All,
}

pub(crate) async fn transaction(inbox: &SqlInbox, units: &[Unit]) -> Result<Vec<Option<Verdict>>, Broken> {
    if !inbox.savepoints.is_due() {
        match attempt(inbox, units, Undo::All, |claimed| parts(units, claimed, Some(inbox))).await {
            Err(broken) if broken.needs_savepoints() => {
                tracing::debug!(error = %broken, "a shared transaction is rolled back and rerun with savepoints");
                inbox.savepoints.failed();
            }
            ended => return ended,
        }
    }
    let mut verdicts = Vec::with_capacity(units.len());
    for units in units.chunks(savepoints::PARTS_MAX) {
        match attempt(inbox, units, Undo::Part, |claimed| parts(units, claimed, Some(inbox))).await {
            Ok(committed) => verdicts.extend(committed),
            Err(broken) if verdicts.is_empty() => return Err(broken),
            // The earlier commits stand, and the remaining deliveries run alone.
            Err(_) => break,
        }
    }
    verdicts.resize(units.len(), None);
    Ok(verdicts)
}

/// Runs one transaction. `parts_of` gives the calls for the units that it has claimed.
pub(super) async fn attempt(
    inbox: &SqlInbox,
    units: &[Unit],
    undo: Undo,
    parts_of: impl FnOnce(&[bool]) -> Vec<Part>,
) -> Result<Vec<Option<Verdict>>, Broken> {
    let mut tx = match undo {
        Undo::All => Tx::begin_optimistic(&inbox.database, &inbox.context).await?,
        Undo::Part => Tx::begin_shared(&inbox.database, &inbox.context).await?,
    };
    match in_transaction(&mut tx, units, undo, inbox, parts_of).await {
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
    undo: Undo,
    inbox: &SqlInbox,
    parts_of: impl FnOnce(&[bool]) -> Vec<Part>,
) -> Result<Vec<Option<Verdict>>, Broken> {
    let claimants: Vec<Claimant<'_>> = units.iter().map(claimant).collect();
    let claimed = claims::claim_all(tx, &claimants).await?;
    let events: Vec<_> = units.iter().filter_map(|unit| unit.incoming.metadata().ok()).collect();
    flows::remember(tx, &events).await?;
    failpoints::hit("consume.after_inbox_insert");
    let watchdog = tx.watch_handlers().await?;
    let handled = run_all(tx, units, parts_of(&claimed), undo, &watchdog).await;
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
    match (undo, open.is_empty()) {
        (Undo::Part, true) => inbox.savepoints.went_well(),
        (Undo::Part, false) => inbox.savepoints.failed(),
        (Undo::All, _) => {}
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
    undo: Undo,
    watchdog: &Watchdog,
) -> Result<Vec<Option<Handled>>, Broken> {
    if undo == Undo::Part {
        tx.begin_parts().await?;
    }
    let mut all = vec![None; units.len()];
    for part in parts {
        if !tx.has_room().await? {
            break;
        }
        let (about, part_begun) = (part.units.clone(), Instant::now());
        let ran = watchdog.wait_for(run(tx, part, units, undo)).await.ok_or(Broken::TimedOut(HANDLER_MAX))??;
        charge(about.iter().map(|&index| &units[index]), part_begun);
        match ran {
            Ran::Handled(handled) => {
                about.into_iter().zip(handled).for_each(|(index, handled)| all[index] = Some(handled));
            }
            Ran::Failed => {}
            // The lock's holder may be waiting for one of our rows. Committing frees it, while more waiting would only hold it
            // longer.
            Ran::Blocked => break,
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

/// Runs one part.
pub(crate) async fn run(tx: &mut Tx, part: Part, units: &[Unit], undo: Undo) -> Result<Ran, Broken> {
    let Some(first) = part.units.first().map(|&index| &units[index]) else { return Ok(Ran::Failed) };
    let name = first.subscriber.name();
    let origin = match part.handler {
        Handler::One(_) => first.incoming.metadata().map_or(Origin::Batch, Origin::from),
        Handler::Many(_) => Origin::Batch,
    };
    tx.begin_handler(name, origin).instrument(first.span.clone()).await?;
    if first.subscriber.kind() == Kind::Batch {
        tx.extend_lock_timeout().await?;
    }
    let handled = async {
        match part.handler {
            Handler::One(prepared) => prepared.run(tx).await.map(|handled| vec![handled]),
            Handler::Many(prepared) => prepared.run(tx).await,
        }
    };
    // A handler that times out is abandoned, and the transaction ends with it.
    let timeout = first.subscriber.policy().timeout;
    let limit = HandlerTimeout::new(timeout);
    let Some(handled) = limit.wait_for(limit.attach(handled.instrument(first.span.clone()))).await else {
        return Err(Broken::TimedOut(timeout));
    };
    // A library's pure steps have run already. The runtime only stores their answers, and catches no error.
    let is_users_code = !first.subscriber.kind().is_of_library();
    let handled = match handled {
        Ok(handled) => accept_part(tx, undo, is_users_code).await?.map(|()| handled),
        failed => failed,
    };
    match (undo, handled) {
        (_, Ok(handled)) => Ok(Ran::Handled(handled)),
        (Undo::All, Err(failure)) => Err(Broken::Failed(failure)),
        (Undo::Part, Err(failure)) => {
            tracing::debug!(subscriber = name, "a handler failed in a shared transaction; it runs alone");
            tx.roll_back_part().await?;
            let blocked =
                database_error(failure.error()).is_some_and(is_locked) || failure.error().is::<MayHaveWaited>();
            Ok(if blocked { Ran::Blocked } else { Ran::Failed })
        }
    }
}

/// Accepts the work of a successful handler, unless it may have caught the lock timeout, or swallowed a statement's error. Without a
/// savepoint, such an error shows in the next statement, at the latest in the insert of the events.
async fn accept_part(tx: &mut Tx, undo: Undo, is_users_code: bool) -> sqlx::Result<Result<(), Failure>> {
    let accepted = async {
        if is_users_code && let Err(doubt) = tx.end_handler().await? {
            return Ok(Err(doubt.into()));
        }
        if undo == Undo::Part {
            tx.keep_part().await?;
        }
        sqlx::Result::Ok(Ok(()))
    };
    match accepted.await {
        Err(error) if !is_outage(&error) => Ok(Err(error.into())),
        accepted => accepted,
    }
}

fn claimant(unit: &Unit) -> Claimant<'_> {
    let (subscriber, key) = (unit.subscriber.name(), unit.incoming.key());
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
