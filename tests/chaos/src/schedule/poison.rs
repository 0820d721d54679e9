//! The kinds of unreadable messages, and the services that receive them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Profile;

/// The services that receive the message. Payments and inventory receive the same one, an order's cancellation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PoisonTarget {
    PaymentsAndInventory,
    Orders,
    Notifications,
}

/// How the message is corrupted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Corruption {
    /// Text that is not JSON.
    NoJson,
    /// Bytes of another encoding.
    Encoding,
    /// Nested deeply enough to overflow a recursive parser.
    Nesting,
    /// An object without the event's fields.
    Members,
    /// A field of the wrong type.
    MemberType,
    /// A character that PostgreSQL cannot store.
    Nul,
    /// Almost the broker's maximum size, and far larger than an event may be.
    Size,
    /// No id.
    NoId,
    /// An unknown type, on the subject of a subscribed type.
    UnknownType,
    /// An unknown CloudEvents version. Unlike the enums in event bodies, that set of values is closed.
    UnknownVersion,
}

impl PoisonTarget {
    pub(crate) const ALL: [PoisonTarget; 3] =
        [PoisonTarget::PaymentsAndInventory, PoisonTarget::Orders, PoisonTarget::Notifications];

    /// The smallest profile that runs these services.
    pub(crate) fn needs(self) -> Profile {
        if self == PoisonTarget::Notifications { Profile::Full } else { Profile::Small }
    }
}

impl Corruption {
    pub(crate) const ALL: [Corruption; 10] = [
        Corruption::NoJson,
        Corruption::Encoding,
        Corruption::Nesting,
        Corruption::Members,
        Corruption::MemberType,
        Corruption::Nul,
        Corruption::Size,
        Corruption::NoId,
        Corruption::UnknownType,
        Corruption::UnknownVersion,
    ];
}

impl fmt::Display for PoisonTarget {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            PoisonTarget::PaymentsAndInventory => "payments and inventory",
            PoisonTarget::Orders => "orders",
            PoisonTarget::Notifications => "notifications",
        })
    }
}

impl fmt::Display for Corruption {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Corruption::NoJson => "no JSON",
            Corruption::Encoding => "another encoding",
            Corruption::Nesting => "deep nesting",
            Corruption::Members => "no members",
            Corruption::MemberType => "a wrong member",
            Corruption::Nul => "a NUL",
            Corruption::Size => "a megabyte",
            Corruption::NoId => "no id",
            Corruption::UnknownType => "an unknown type",
            Corruption::UnknownVersion => "an unknown version",
        })
    }
}
