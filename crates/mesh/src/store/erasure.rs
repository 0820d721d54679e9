//! The store interface for `meshctl erase`, which both backends implement.

use std::collections::BTreeSet;

use capture::erasure::{Messages, Order, Search};
use uuid::Uuid;

/// A store that can find and erase personal data. Every method can be repeated.
pub(crate) trait Eraser: Send + Sync + 'static {
    /// Records an order for these events and messages, before anything is erased.
    fn record(
        &self,
        order: &Order,
        events: &BTreeSet<Uuid>,
        messages: &Messages,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Marks the deliveries of these events as done, so that a process that has one in memory does not handle it.
    fn settle(&self, subscriber: &str, events: &BTreeSet<Uuid>) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Searches one page, and erases what it selects if the request has an order. Returns the cursor of the next page.
    fn page(&self, search: &mut Search<'_>) -> impl Future<Output = anyhow::Result<Option<String>>> + Send;
}
