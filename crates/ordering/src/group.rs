//! Tracks the replicas of a service from their announcements, and decides which buckets this one owns.
//!
//! Each replica computes the same assignment from the list of available replicas. It takes a bucket once no other replica holds
//! it, so that a planned handover runs no handler twice.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::buckets::Buckets;

/// How often a replica announces itself.
pub(crate) const BEAT_EVERY: Duration = Duration::from_millis(500);

/// The beats without an announcement after which a replica counts as dead.
const SILENT_BEATS_MAX: u64 = 6;

/// A replica's state, as it publishes it on `mesh.replicas.<service>`. Other builds read it, so fields may only be added.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Announcement {
    pub(crate) replica: Uuid,
    pub(crate) beat: u64,
    /// Whether it wants a share of the buckets.
    pub(crate) is_available: bool,
    /// The buckets that it owns, or whose last handlers are still running there.
    pub(crate) held: Buckets,
    /// The buckets that it has released since its previous announcement, which a newcomer may not have received.
    #[serde(default)]
    pub(crate) released: Buckets,
    /// For each bucket, the stream sequence up to which its events are settled.
    pub(crate) settled: Vec<u64>,
    /// For each bucket, the stream sequence up to which its events may have been running in a replica that died. Zero once the
    /// bucket has been read. A bucket can move on before that, and its next owner must then count those attempts.
    #[serde(default)]
    pub(crate) interrupted: Vec<u64>,
    /// The stream sequences of events that it has tried and now leaves to their next owner.
    pub(crate) attempted: Vec<u64>,
}

#[derive(Debug)]
struct Peer {
    is_available: bool,
    held: Buckets,
    /// This replica's beat when the peer last announced itself.
    seen_at: u64,
}

/// One replica's view of the group.
#[derive(Debug, Default)]
pub(crate) struct Group {
    replica: Uuid,
    peers: BTreeMap<Uuid, Peer>,
    /// The group's clock. It advances only after the broker has returned this replica's own announcement, so that a pause of
    /// this process or of the broker does not make the others look dead.
    beat: u64,
    is_beat_echoed: bool,
    /// This replica's share whenever it is available.
    assigned: Buckets,
}

impl Group {
    pub(crate) fn new(replica: Uuid) -> Self {
        Self { replica, assigned: Buckets::ALL, ..Self::default() }
    }

    /// An announcement with this replica's identity and beat.
    pub(crate) fn announcement(&self) -> Announcement {
        Announcement { replica: self.replica, beat: self.beat, ..Announcement::default() }
    }

    /// Whether the announcement introduces a replica, which may not know this one either.
    pub(crate) fn is_newcomer(&self, from: &Announcement) -> bool {
        from.is_available && from.replica != self.replica && !self.peers.contains_key(&from.replica)
    }

    /// Records an announcement. Returns the buckets that another replica speaks for: those that it holds or has just released.
    pub(crate) fn receive(&mut self, from: &Announcement) -> Buckets {
        let Announcement { replica, is_available, held, released, .. } = *from;
        if replica == self.replica {
            self.is_beat_echoed |= from.beat == self.beat;
            return Buckets::NONE;
        }
        let before = self.peers.insert(replica, Peer { is_available, held, seen_at: self.beat });
        if before.as_ref().is_some_and(|peer| peer.is_available) != is_available {
            self.assign();
        }
        if !is_available && held.is_empty() {
            self.peers.remove(&replica);
        }
        // An older build does not say what it has released.
        held | released | before.map_or(Buckets::NONE, |peer| peer.held)
    }

    /// Advances the clock, and removes the replicas that have fallen silent. Returns the buckets that they held.
    pub(crate) fn tick(&mut self) -> Buckets {
        self.beat += u64::from(std::mem::take(&mut self.is_beat_echoed));
        let dead: Vec<_> = self.peers.extract_if(.., |_, peer| self.beat - peer.seen_at > SILENT_BEATS_MAX).collect();
        if !dead.is_empty() {
            self.assign();
        }
        dead.iter().map(|(_, peer)| peer.held).collect()
    }

    /// The buckets that this replica owns while it is available, given those that it holds already.
    pub(crate) fn owned(&self, held: Buckets) -> Buckets {
        let elsewhere: Buckets = self.peers.values().map(|peer| peer.held).collect();
        self.assigned - (elsewhere - held)
    }

    pub(crate) fn has_available_peer(&self) -> bool {
        self.assigned != Buckets::ALL
    }

    fn assign(&mut self) {
        let available = self.peers.iter().filter(|(_, peer)| peer.is_available).map(|(replica, _)| *replica);
        let replicas: Vec<Uuid> = available.chain([self.replica]).collect();
        self.assigned = Buckets::assigned(self.replica, &replicas);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(is_available: bool, held: Buckets) -> Announcement {
        Announcement { replica: Uuid::max(), is_available, held, ..Announcement::default() }
    }

    #[test]
    fn a_bucket_is_taken_only_after_its_holder_has_released_it() {
        let mut group = Group::new(Uuid::nil());
        group.receive(&peer(true, Buckets::ALL));
        assert_eq!(group.owned(Buckets::NONE), Buckets::NONE);
        assert_eq!(group.owned(Buckets::ALL).len(), 32, "of two holders, the assigned one keeps a bucket");
        assert_eq!(group.receive(&peer(false, Buckets::only(5))), Buckets::ALL);
        assert_eq!(group.owned(Buckets::NONE), Buckets::ALL - Buckets::only(5));
    }

    #[test]
    fn a_peer_counts_as_silent_only_while_this_replica_receives_its_own_announcements() {
        let mut group = Group::new(Uuid::nil());
        group.receive(&peer(true, Buckets::only(5)));
        assert!((0..100).all(|_| group.tick().is_empty()));
        let beats = (1..100).find(|_| {
            group.receive(&group.announcement());
            group.tick() == Buckets::only(5)
        });
        assert_eq!((beats, group.owned(Buckets::NONE)), (Some(SILENT_BEATS_MAX + 1), Buckets::ALL));
    }
}
