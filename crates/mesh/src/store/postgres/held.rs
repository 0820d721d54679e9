//! Handles deliveries whose keys have [held events](crate::outbox::held).

use envelope::Timestamp;
use uuid::Uuid;

use crate::base::context::ServiceContext;
use crate::delivery::Incoming;
use crate::delivery::registry::Prepared;
use crate::handler::failure::Failure;
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::outbox::{PublishError, held};

/// Begins the detail of a dead letter whose handler ran, and published on a key that another dead letter holds.
pub(super) const PUBLISHES_ON_HELD_KEY: &str = "the handler publishes on a held key";

/// Refuses a new delivery of a held key. Without the lost effect, even a handler that publishes nothing could record the wrong
/// thing. The delivery becomes a dead letter `diverged`, and so keeps its place among those of all subscribers.
pub(super) async fn admit(tx: &mut Tx, context: &ServiceContext, key: &str) -> Result<(), Failure> {
    let may_be_held = context.history.held().keys.contains(key);
    if may_be_held && is_held(tx, key).await? {
        return Err(PublishError::Held { key: key.to_owned() }.into());
    }
    Ok(())
}

/// A lost transaction holds the keys of its events and the key of its cause.
async fn is_held(tx: &mut Tx, key: &str) -> sqlx::Result<bool> {
    let select = sqlx::query_scalar!(
        r#"
        select exists (select from mesh.held_event h
                       join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
                       where $1 in (h.partition_key, d.partition_key) and d.state <> 'discarded') as "is_held!"
        "#,
        key,
    );
    select.fetch_one(&mut **tx).await
}

/// Whether a delivery has to go through [`run`]. What the process remembers may be seconds old, but never lacks a held event.
pub(super) fn concerns(context: &ServiceContext, incoming: &Incoming, is_redrive: bool) -> bool {
    let held = context.history.held();
    held.keys.contains(incoming.key()) || (is_redrive && !held.ids.is_empty())
}

/// Runs the handler, and lets it publish on a held key only what the stream already holds.
pub(super) async fn run(
    tx: &mut Tx,
    subscriber: &str,
    incoming: &Incoming,
    handler: Box<dyn Prepared>,
) -> Result<Handled, Failure> {
    let published = held::remove(tx, incoming.id(), subscriber).await?;
    if !published.is_empty() {
        let ids: Vec<Uuid> = published.iter().map(|event| event.event_id).collect();
        let select =
            sqlx::query_scalar!("select min(occurred_at) from mesh.outbox_sent where event_id = any ($1)", &ids);
        tx.repeat.original_time = select.fetch_one(&mut **tx).await?.map(Timestamp::from_offset);
    }
    tx.repeat.is_compared = true;
    let handled = handler.run(tx).await?;
    tx.take_published(&published).map_err(|diverged| Failure::Reject(diverged.into()))?;
    let keys = tx.staged_keys();
    match held::any_of(tx, &keys).await? {
        Some(key) => {
            Err(Failure::Reject(anyhow::Error::new(PublishError::Held { key }).context(PUBLISHES_ON_HELD_KEY)))
        }
        None => Ok(handled),
    }
}
