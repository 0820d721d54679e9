//! The events about one seller's part of an order. Each part has a key of its own, so a part that fails holds back no other.

use sagamesh_contracts::Event;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One seller's share of an order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Share {
    /// The seller's account.
    #[schemars(pattern("^[a-z0-9-]{1,24}$"))]
    pub seller: String,
    /// The amount.
    #[schemars(range(min = 1, max = u32::MAX))]
    pub cents: u32,
}

/// Declares events that differ only in their name, their publisher and their role.
macro_rules! part_events {
    ($($(#[$attribute:meta])* $name:ident;)*) => { $(
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Event)]
        $(#[$attribute])*
        pub struct $name {
            /// The order and the seller, as `ORDER_ID/SELLER`.
            #[schemars(pattern("^[0-9a-f-]{36}/[a-z0-9-]{1,24}$"))]
            pub part_id: String,
            /// The order.
            pub order_id: Uuid,
            /// The seller and the amount.
            pub share: Share,
        }

        impl $name {
            /// The event about this share of an order.
            #[must_use]
            pub fn new(order_id: Uuid, share: Share) -> Self {
                Self { part_id: format!("{order_id}/{}", share.seller), order_id, share }
            }
        }
    )* };
}

part_events! {
    /// A seller is asked to take a part.
    #[event(domain = "checkout", key = part_id)]
    PartOffered;

    /// The seller has reserved the part.
    #[event(domain = "sellers", key = part_id, effect(undone_by = PartReleased))]
    PartAccepted;

    /// The seller does not take the part.
    #[event(domain = "sellers", key = part_id, failure)]
    PartRefused;

    /// A cancelled order holds a reservation.
    #[event(domain = "checkout", key = part_id)]
    PartWithdrawn;

    /// The reservation is gone.
    #[event(domain = "sellers", key = part_id, undo)]
    PartReleased;

    /// The seller is to be paid.
    #[event(domain = "checkout", key = part_id)]
    PayoutRequested;

    /// The bank has paid the seller.
    #[event(domain = "payouts", key = part_id, effect(undone_by = PayoutReversed))]
    PayoutSent;

    /// The bank will not pay the seller.
    #[event(domain = "payouts", key = part_id, failure)]
    PayoutDeclined;

    /// A seller was paid for an aborted order.
    #[event(domain = "checkout", key = part_id)]
    ReversalRequested;

    /// The bank has taken the payout back.
    #[event(domain = "payouts", key = part_id, undo)]
    PayoutReversed;
}
