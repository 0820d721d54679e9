//! Tracks whether the database still has everything that the stream shows. `recovery` does the comparison.

use std::collections::HashSet;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::{fmt, io};

use envelope::Timestamp;
use protocol::status::Rollback;
use tokio::sync::watch;
use uuid::Uuid;

/// Whether the database is safe to use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The database agrees with the stream.
    #[default]
    Verified,
    /// The database is a different incarnation from the one that was compared with the stream.
    Unverified,
    /// Unverified, but it looks like a plain restart and the stream is unreadable. Requests are served, as in any NATS outage.
    Presumed,
    /// The database was rolled back, and the lost transactions are being redone.
    Recovering,
}

/// Events that the stream holds and whose effects the database lacks.
#[derive(Debug, Default)]
pub(crate) struct HeldEvents {
    /// Their keys, until an operator has settled them.
    pub(crate) keys: HashSet<String>,
    /// Their ids, also after a discard.
    pub(crate) ids: HashSet<Uuid>,
    /// The rollback to report to operators.
    pub(crate) rollback: Option<Rollback>,
    pub(crate) unchecked: Option<Unchecked>,
}

/// A time span in which the database may have lost changes that the stream could not bring back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Unchecked {
    pub(crate) from: Timestamp,
    pub(crate) until: Timestamp,
}

impl fmt::Display for Unchecked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, until } = self;
        write!(f, "the recovery is incomplete: changes between {from} and {until} cannot be checked, and may be lost")?;
        write!(f, "; timers and scheduled events wait until that span is cleared")
    }
}

/// The state of one process. A process that never reports an incarnation is always verified.
#[derive(Debug, Default)]
pub(crate) struct History {
    state: watch::Sender<State>,
    held: RwLock<HeldEvents>,
}

#[derive(Debug, Default)]
struct State {
    incarnation: Option<String>,
    standing: Standing,
    changes: u64,
    /// Whether an [`Unchecked`] span is on record.
    is_incomplete: bool,
}

impl State {
    fn is_complete(&self) -> bool {
        self.standing == Standing::Verified && !self.is_incomplete
    }
}

impl Standing {
    pub(crate) fn admits_requests(self) -> bool {
        matches!(self, Self::Verified | Self::Presumed)
    }

    /// Returns the outage error for work that is not admitted in this state.
    pub(crate) fn refusal(self) -> sqlx::Error {
        sqlx::Error::Io(io::Error::other(match self {
            Self::Recovering => "the database has gone back in time and is being recovered from the stream",
            _ => "the database was restarted or replaced, and has not been compared with the stream yet",
        }))
    }
}

impl History {
    /// Records the incarnation that a connection reached. Returns true if it replaces another.
    pub(super) fn saw(&self, incarnation: &str) -> bool {
        let mut replaces = false;
        self.state.send_if_modified(|state| {
            if state.incarnation.as_deref() == Some(incarnation) {
                return false;
            }
            replaces = state.incarnation.is_some();
            let changes = state.changes + u64::from(replaces);
            let incarnation = Some(incarnation.to_owned());
            *state = State { incarnation, standing: Standing::Unverified, changes, ..*state };
            true
        });
        replaces
    }

    /// Records the result of verifying an incarnation, unless another one has been seen since.
    pub(crate) fn set(&self, incarnation: &str, standing: Standing) {
        self.state.send_if_modified(|state| {
            state.incarnation.as_deref() == Some(incarnation)
                && std::mem::replace(&mut state.standing, standing) != standing
        });
    }

    /// How often one incarnation has replaced another.
    pub(crate) fn changes(&self) -> u64 {
        self.state.borrow().changes
    }

    pub(crate) fn standing(&self) -> Standing {
        self.state.borrow().standing
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.standing() == Standing::Verified
    }

    /// The latest incarnation, if it agrees with the stream.
    pub(crate) fn verified_incarnation(&self) -> Option<String> {
        let state = self.state.borrow();
        state.incarnation.clone().filter(|_| state.standing == Standing::Verified)
    }

    /// Waits until `is_awaited` accepts the state, and returns that state.
    pub(crate) async fn until(&self, is_awaited: impl Fn(Standing) -> bool) -> Standing {
        let mut states = self.state.subscribe();
        // The sender lives as long as `self`.
        states.wait_for(|state| is_awaited(state.standing)).await.map_or(Standing::Unverified, |state| state.standing)
    }

    pub(crate) async fn verified(&self) {
        self.until(|standing| standing == Standing::Verified).await;
    }

    /// Waits until the database is verified and no recovery is incomplete. Work that only time starts needs that: the database
    /// may still have the deadline of a flow whose end it has lost.
    pub(crate) async fn complete(&self) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(State::is_complete).await;
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.state.borrow().is_complete()
    }

    pub(crate) fn held(&self) -> RwLockReadGuard<'_, HeldEvents> {
        self.held.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_held(&self, held: HeldEvents) {
        let is_incomplete = held.unchecked.is_some();
        self.state
            .send_if_modified(|state| std::mem::replace(&mut state.is_incomplete, is_incomplete) != is_incomplete);
        *self.held.write().unwrap_or_else(PoisonError::into_inner) = held;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verifying_a_replaced_incarnation_has_no_effect() {
        let history = History::default();
        assert!(!history.saw("first"));
        assert!(history.saw("second"));
        history.set("first", Standing::Verified);
        assert_eq!(history.standing(), Standing::Unverified);
        history.set("second", Standing::Verified);
        assert!(!history.saw("second") && history.is_verified());
    }
}
