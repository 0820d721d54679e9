//! The kinds of subscribers.

use serde::Deserialize;

/// Where a subscriber's handler runs, and which side commits its deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandlerKind {
    /// A [`Subscriber`](crate::Subscriber), or a saga's step in Rust that runs SQL.
    Plain,
    /// A [`BatchSubscriber`](crate::BatchSubscriber), or a saga's pure step in Rust.
    Batch,
    /// A [`CallSubscriber`](crate::CallSubscriber).
    Call,
    /// A route of a program without a library.
    Webhook(Mode),
    /// A library's subscriber, which claims its deliveries in its own transaction.
    LibraryClaim,
    /// A library's outside call. It answers with effects, or with a result that it then records in its own transaction.
    LibraryCall,
    /// A step of a library's saga.
    LibraryStep {
        /// The saga's name.
        saga: &'static str,
        /// The version of the state that the program writes, unless its answer names another.
        version: u16,
        /// The field of the body that holds the saga's key, if that is not the event's.
        key: Option<&'static str>,
        /// Whether it locks and stores the state in its own transaction. If not, it answers with the next state and its effects.
        has_transaction: bool,
    },
    /// A stand-in for a subscriber that the service has declared and this build lacks.
    Absent,
}

/// Which side commits a delivery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The program, which calls `mesh.claim` in its own transaction.
    #[default]
    Claim,
    /// The runtime, together with the events of the program's reply.
    Reply,
}

impl HandlerKind {
    /// Whether a delivery waits for another process, be it a library or another system.
    pub(crate) fn makes_requests(self) -> bool {
        self.calls_outside() || self.is_of_library()
    }

    /// Whether its requests may have an effect that no rollback undoes. Those to a library's claims and steps have none.
    pub(crate) fn calls_outside(self) -> bool {
        matches!(self, Self::Call | Self::Webhook(_) | Self::LibraryCall)
    }

    /// Whether its handler runs in this process, on a connection of the runtime's pool.
    pub(crate) fn is_in_rust(self) -> bool {
        matches!(self, Self::Plain | Self::Batch | Self::Call)
    }

    /// Whether its handler holds a connection of the runtime's pool for all of a delivery.
    pub(crate) fn is_transaction_in_rust(self) -> bool {
        matches!(self, Self::Plain | Self::Batch)
    }

    /// Whether its handler holds a connection of a library's pool for all of a delivery.
    pub(crate) fn is_transaction_of_library(self) -> bool {
        matches!(self, Self::LibraryClaim | Self::LibraryStep { has_transaction: true, .. })
    }

    /// Whether a library runs its handler. A library's claim cannot commit without the work.
    pub(crate) fn is_of_library(self) -> bool {
        matches!(self, Self::LibraryClaim | Self::LibraryCall | Self::LibraryStep { .. })
    }
}
