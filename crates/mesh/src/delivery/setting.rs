//! The service's setting for a key's order across subscribers, on its way from the durable consumer into the store.
//!
//! The store enforces the order, so no delivery may start under a setting that it does not have yet.

use protocol::nats::KeyOrder;
use tokio::sync::watch;

/// The order as the durable consumer declares it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeclaredOrder {
    pub(crate) key_order: KeyOrder,
    /// The declared subscribers that this build lacks.
    pub(crate) absent: Vec<&'static str>,
    /// Those of them that a rollout is about to bring. They have their place in the order already.
    pub(crate) awaited: Vec<&'static str>,
}

impl From<KeyOrder> for DeclaredOrder {
    fn from(key_order: KeyOrder) -> Self {
        Self { key_order, ..Self::default() }
    }
}

/// One process's copy of the setting. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct OrderSetting {
    /// `None` until the consumer has been read.
    declared: watch::Sender<Option<DeclaredOrder>>,
    stored: watch::Sender<DeclaredOrder>,
}

impl OrderSetting {
    /// Hands the consumer's setting to the store. If it is on, this returns once the store has it.
    pub(crate) async fn declare(&self, order: DeclaredOrder) {
        self.declared.send_if_modified(|declared| declared.replace(order.clone()).as_ref() != Some(&order));
        if order.key_order.is_across_subscribers {
            // The sender is ours, so the channel cannot close.
            let _ = self.stored.subscribe().wait_for(|stored| *stored == order).await;
        }
    }

    /// The settings that the store has to take over.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<DeclaredOrder>> {
        self.declared.subscribe()
    }

    /// Reports that the store enforces this setting.
    pub(crate) fn mark_as_stored(&self, order: DeclaredOrder) {
        self.stored.send_replace(order);
    }

    pub(crate) fn enforced(&self) -> KeyOrder {
        self.stored.borrow().key_order.clone()
    }

    /// Whether the subscriber keeps a key's order with the others; `None` until the consumer has been read.
    pub(crate) fn includes(&self, subscriber: &str) -> Option<bool> {
        self.declared.borrow().as_ref().map(|declared| declared.key_order.includes(subscriber))
    }

    /// Whether the subscriber has opted out, so that not even its retries and its backlog may hold up the others.
    pub(crate) fn excludes(&self, subscriber: &str) -> bool {
        self.stored.borrow().key_order.excludes(subscriber)
    }
}
