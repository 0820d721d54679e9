//! Deliveries that meet [held events](crate::outbox::held).

use crate::base::context::ServiceContext;
use crate::delivery::Incoming;
use crate::delivery::registry::Prepared;
use crate::handler::failure::Failure;
use crate::handler::subscriber::Handled;
use crate::handler::tx::Tx;
use crate::outbox::{PublishError, held};

/// Whether a delivery has to go through [`run`]. What the process remembers may be seconds old, but never lacks a held event.
pub(super) fn concerns(context: &ServiceContext, incoming: &Incoming, is_redrive: bool) -> bool {
    let held = context.history.held();
    held.keys.contains(incoming.key()) || (is_redrive && !held.ids.is_empty())
}

/// Runs the handler, and lets it publish on a held key only what the stream already holds.
///
/// A new delivery of a held key is not handled at all: without the lost effect, even a handler that publishes nothing could
/// record the wrong thing.
pub(super) async fn run(
    tx: &mut Tx,
    subscriber: &str,
    incoming: &Incoming,
    is_redrive: bool,
    handler: Box<dyn Prepared>,
) -> Result<Handled, Failure> {
    if !is_redrive {
        refuse(tx, &[incoming.key().to_owned()]).await?;
    }
    let published = held::remove(tx, incoming.id(), subscriber).await?;
    tx.repeat.is_compared = true;
    let handled = handler.run(tx).await?;
    tx.take_published(&published).map_err(|diverged| Failure::Reject(diverged.into()))?;
    let keys = tx.staged_keys();
    refuse(tx, &keys).await?;
    Ok(handled)
}

async fn refuse(tx: &mut Tx, keys: &[String]) -> Result<(), Failure> {
    held::any_of(tx, keys).await?.map_or(Ok(()), |key| Err(PublishError::Held { key }.into()))
}
