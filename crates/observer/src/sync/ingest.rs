//! Copies the stream into the read model. Events and checkpoint are written in one transaction, so each counts once.

use std::time::Duration;

use protocol::errors::describe;

use super::reader::{Batch, Continuity, Reader};
use crate::clock;
use crate::state::{Changed, Observer};
use crate::store::Checkpoint;
use crate::view::{Freshness, Reset, Time};

/// A live observer that falls further behind than this is catching up.
const LIVE_BEHIND_MAX: u64 = 2_000;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The pause after another observer has written to the same database, as happens during a roll-out.
const BACK_OFF: Duration = Duration::from_secs(1);

pub(super) async fn run(observer: Observer) {
    loop {
        let Err(error) = follow(&observer).await else { continue };
        let state = if error.is::<sqlx::Error>() { Freshness::DatabaseDown } else { Freshness::NatsDown };
        let text = describe(&*error);
        observer.update_status(|status| {
            if status.error.as_ref() != Some(&text) {
                tracing::warn!("cannot follow the stream, and will keep trying: {text}");
            }
            status.state = state;
            status.error = Some(text);
        });
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Empties the read model.
pub(crate) async fn reset(observer: &Observer, reason: &str) -> sqlx::Result<()> {
    tracing::warn!(reason, "rebuilding the read model from the stream");
    observer.update_status(|status| {
        status.state = Freshness::CatchingUp;
        status.sequence = 0;
    });
    let mut writer = observer.store.write().await?;
    writer.reset(reason).await?;
    writer.commit().await?;
    observer.metrics.reset(reason);
    observer.notify(Changed::Any);
    Ok(())
}

/// Follows the stream with one consumer. Returns when another is needed.
async fn follow(observer: &Observer) -> anyhow::Result<()> {
    let mut checkpoint = observer.store.checkpoint().await?;
    let last_reset = checkpoint.reset_at.zip(checkpoint.reset_reason.clone());
    observer.update_status(|status| {
        status.sequence = checkpoint.stream_sequence;
        status.reset = last_reset.map(|(at, reason)| Reset { at: Time(at.into()), reason });
    });
    anyhow::ensure!(observer.is_connected(), "the connection to NATS is lost");
    // Create the consumer before checking the stream. It does not outlive its stream, so the stream that is checked is the one
    // that it reads.
    let mut reader = Reader::open(observer.mesh.jetstream(), checkpoint.stream_sequence).await?;
    match reader.check(&checkpoint).await? {
        Continuity::Same { created, .. } => checkpoint.stream_created = Some(created),
        Continuity::Broken { reason } => return Ok(reset(observer, reason).await?),
    }
    report(observer, &checkpoint, reader.pending);
    let mut batch = None;
    let mut was_ahead = false;
    loop {
        let (next, written) = tokio::join!(reader.next(), write(observer, &mut checkpoint, batch));
        if !written? {
            observer.notify(Changed::Any);
            tokio::time::sleep(BACK_OFF).await;
            return Ok(());
        }
        batch = next?;
        if batch.is_some() {
            was_ahead = false;
            continue;
        }
        let Continuity::Same { last_sequence, .. } = reader.check(&checkpoint).await? else { return Ok(()) };
        // If the stream is ahead once, an event may have just arrived. If it is ahead twice in a row, the last delivery was lost.
        let is_ahead =
            last_sequence > checkpoint.stream_sequence && reader.has_after(checkpoint.stream_sequence).await?;
        if is_ahead && was_ahead || !same_position(&observer.store.checkpoint().await?, &checkpoint) {
            return Ok(());
        }
        was_ahead = is_ahead;
        report(observer, &checkpoint, 0);
    }
}

/// Returns false, with nothing written, when another observer has moved the checkpoint.
async fn write(observer: &Observer, checkpoint: &mut Checkpoint, batch: Option<Batch>) -> sqlx::Result<bool> {
    let Some(batch) = batch else { return Ok(true) };
    let mut writer = observer.store.write().await?;
    if !same_position(&writer.checkpoint, checkpoint) {
        return Ok(false);
    }
    checkpoint.stream_sequence = batch.last_sequence;
    checkpoint.stored_at_ns = batch.last_stored_at_ns;
    let count = batch.events.len();
    writer.append(&observer.model().kinds, batch.events).await?;
    writer.advance(checkpoint).await?;
    let changes = writer.commit().await?;
    observer.metrics.events(count);
    report(observer, checkpoint, batch.pending);
    observer.announce(changes);
    Ok(true)
}

fn same_position(one: &Checkpoint, other: &Checkpoint) -> bool {
    (one.stream_sequence, one.stored_at_ns) == (other.stream_sequence, other.stored_at_ns)
}

fn report(observer: &Observer, checkpoint: &Checkpoint, behind: u64) {
    observer.update_status(|status| {
        let allowed = if status.state == Freshness::Live { LIVE_BEHIND_MAX } else { 0 };
        status.state = if behind <= allowed { Freshness::Live } else { Freshness::CatchingUp };
        status.sequence = checkpoint.stream_sequence;
        status.behind = behind;
        status.read_at = Some(Time(clock::now()));
        status.error = None;
    });
}
