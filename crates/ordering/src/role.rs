//! Decides whether a replica takes part in its group.

use std::time::{Duration, Instant};

use crate::group::BEAT_EVERY;

/// How long a new replica listens before it joins, if others are pulling: two beats.
const LISTEN_FOR: Duration = BEAT_EVERY.saturating_mul(2);

/// How long a replica that has joined waits for answers before it takes buckets.
const ANSWERS_WITHIN: Duration = Duration::from_millis(100);

/// The state of a replica's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Health {
    /// False while it stops, or cannot use its database.
    pub can_work: bool,
    /// Whether it has lost a dependency that another replica may reach, such as the program beside its sidecar.
    pub is_cut_off: bool,
    /// Whether its database was restarted or replaced since the last update. That may have lost the commits of events that
    /// have left the lanes.
    pub is_database_new: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It learns of the others until this time.
    Listening(Instant),
    /// It has announced itself, and takes no buckets until this time.
    Joining(Instant),
    Working,
    /// It cannot work, or is stopping.
    Resting,
    /// Its lanes can no longer be trusted. It rests until they are empty.
    StartingOver,
}

impl Role {
    pub(crate) fn first(are_others_pulling: bool, now: Instant) -> Self {
        if are_others_pulling { Self::Listening(now + LISTEN_FOR) } else { Self::Resting }
    }

    pub(crate) fn next(self, health: Health, has_available_peer: bool, holds_buckets: bool, now: Instant) -> Self {
        let yields = health.is_cut_off && (has_available_peer || self == Self::Resting);
        match self {
            Self::Listening(until) if now < until => self,
            _ if health.is_database_new => Self::StartingOver,
            Self::StartingOver if holds_buckets => self,
            _ if yields || !health.can_work => Self::Resting,
            Self::Listening(_) | Self::Resting | Self::StartingOver => Self::Joining(now + ANSWERS_WITHIN),
            Self::Joining(until) if now < until => self,
            Self::Joining(_) | Self::Working => Self::Working,
        }
    }

    /// When the role ends, if time alone ends it.
    pub(crate) fn ends_at(self) -> Option<Instant> {
        match self {
            Self::Listening(until) | Self::Joining(until) => Some(until),
            Self::Working | Self::Resting | Self::StartingOver => None,
        }
    }
}
