//! Stores each order's customer and held-back mails, as one bucket entry per order.

use sagamesh::{Failure, Found, Kv, Lifetime};
use uuid::Uuid;

use crate::domain::Recipient;

/// The bucket `recipients_notifications`.
pub const BUCKET: &str = "recipients";

/// Reads an order's entry. An unknown order has an empty one, with revision 0.
///
/// # Errors
/// When the bucket does not answer.
pub async fn of_order(kv: &Kv, order_id: Uuid) -> Result<Found<Recipient>, Failure> {
    let found = kv.bucket(BUCKET).get(&order_id.to_string()).await?;
    Ok(found.unwrap_or(Found { value: Recipient::default(), revision: 0 }))
}

/// Writes an order's entry if it is still at `revision`, and returns the new revision.
///
/// # Errors
/// [`Failure::Conflict`] when another writer came first; an outage when the bucket does not answer.
pub async fn remember(kv: &Kv, order_id: Uuid, recipient: &Recipient, revision: u64) -> Result<u64, Failure> {
    // An entry with a held-back mail must never expire.
    let lifetime = if recipient.held.is_empty() { Lifetime::OfBucket } else { Lifetime::Unlimited };
    let bucket = kv.bucket(BUCKET);
    let key = order_id.to_string();
    Ok(match revision {
        0 => bucket.create(&key, recipient, lifetime).await?,
        revision => bucket.update(&key, recipient, revision, lifetime).await?,
    })
}
