//! Decides when a backlog must leave the acknowledgement window.
//!
//! The consumer delivers in stream order, and stops while `max_ack_pending` messages are unacknowledged. A key that fails or is
//! merely busy fills that window with messages that only wait, and so does a tenant with a long backlog. Nothing tells what is
//! behind them, so they are parked and acknowledged. A backlog that is spread over many keys is left alone: it keeps all workers
//! busy, and parking would only add work.
//!
//! Once a replica's part of the window has been half full for half a second, each key or tenant that takes a tenth of the window
//! is parked. A key is parked between two of its events, so a handler that hangs delays that until it has timed out.

use std::time::{Duration, Instant};

use crate::buckets::BUCKETS;
use crate::lanes::Lanes;
use crate::message::Message;

/// How long the window must have been crowded before the first backlog is parked. A burst that passes sooner delays little.
const PATIENCE: Duration = Duration::from_millis(500);

/// How long it must have had room for the crowding to be over. It has room after each parking, until it fills again.
const OVER_AFTER: Duration = Duration::from_secs(1);

/// The pause after a search of the lanes that found nothing to park.
const SEARCH_EVERY: Duration = Duration::from_millis(50);

/// A key or a tenant may fill one in this many slots of a crowded window.
const HOG_SHARE: usize = 10;

/// A shorter backlog is never parked. A window that small was chosen to hold events back.
const BACKLOG_MIN: usize = 10;

/// Watches one replica's part of the acknowledgement window.
#[derive(Debug)]
pub struct Crowding {
    window: usize,
    /// When the window was first and last seen crowded.
    crowded: Option<(Instant, Instant)>,
    search_at: Option<Instant>,
}

impl Crowding {
    /// For a consumer with this `max_ack_pending`; `usize::MAX` if it has no limit.
    pub fn new(window: usize) -> Self {
        Self { window, crowded: None, search_at: None }
    }

    /// Picks the lanes for [`Lanes::start_parking`]. Returns when to call this again, if nothing happens before.
    ///
    /// `buckets` is the number that this replica owns. If the window is full, some replica fills at least its part of it.
    pub fn relieve<M: Message>(
        &mut self,
        lanes: &mut Lanes<M>,
        buckets: usize,
        may_park: impl Fn(&M) -> bool,
        now: Instant,
    ) -> Option<Instant> {
        let part = self.window.saturating_mul(buckets) / BUCKETS;
        if lanes.waiting_count() < (part / 2).max(BACKLOG_MIN) {
            self.crowded = self.crowded.filter(|(_, last)| now < *last + OVER_AFTER);
            self.search_at = None;
            return None;
        }
        // Without a search pending, the window had room at the last call, and may have had it for long.
        let is_ongoing = |(_, last): &(Instant, Instant)| self.search_at.is_some() || now < *last + OVER_AFTER;
        let first = self.crowded.filter(is_ongoing).map_or(now, |(first, _)| first);
        self.crowded = Some((first, now));
        let mut search_at = self.search_at.unwrap_or(first + PATIENCE);
        if search_at <= now {
            let [key_max, tenant_max] = [self.window, part].map(|slots| (slots / HOG_SHARE).max(BACKLOG_MIN));
            search_at = now + SEARCH_EVERY;
            lanes.pick_crowding(key_max, tenant_max, may_park);
        }
        self.search_at = Some(search_at);
        self.search_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lanes::tests::{Numbered, message, of_tenant, sequences, started};

    fn lanes(messages: impl Iterator<Item = Numbered>) -> Lanes<Numbered> {
        let mut lanes = Lanes::default();
        messages.for_each(|message| lanes.push(message));
        lanes
    }

    /// The sequences that one replica with a window of 100 parks once its patience has ended.
    fn parked(lanes: &mut Lanes<Numbered>, may_park: impl Fn(&Numbered) -> bool) -> Vec<u64> {
        let mut crowding = Crowding::new(100);
        let now = Instant::now();
        crowding.relieve(lanes, BUCKETS, &may_park, now);
        assert!(lanes.start_parking(&may_park).is_empty(), "a burst is not parked");
        crowding.relieve(lanes, BUCKETS, &may_park, now + PATIENCE);
        lanes.start_parking(may_park).iter().flat_map(|backlog| sequences(backlog)).collect()
    }

    #[test]
    fn a_busy_key_is_parked_only_while_the_window_is_crowded() {
        let busy = |count| (1..=count).map(|sequence| message("busy", sequence)).chain([message("calm", 99)]);
        assert_eq!(parked(&mut lanes(busy(48)), |_| true), []);
        let mut crowded = lanes(busy(49));
        assert_eq!(parked(&mut crowded, |_| true), Vec::from_iter(1..=49));
        assert_eq!(started(&mut crowded), [99]);
    }

    #[test]
    fn nothing_is_parked_ahead_of_a_message_that_runs_or_may_not_be_parked() {
        let mut lanes = lanes((1..=60).map(|sequence| message("busy", sequence)));
        assert_eq!(started(&mut lanes), [1]);
        assert_eq!(parked(&mut lanes, |_| true), []);
        lanes.settled("busy");
        assert_eq!(sequences(&lanes.start_parking(|message| message.sequence != 5)[0]), [2, 3, 4]);
        assert_eq!(started(&mut lanes), []);
        lanes.settled("busy");
        assert_eq!(started(&mut lanes), [5]);
    }

    #[test]
    fn a_backlog_on_many_keys_is_parked_only_beyond_the_share_of_its_tenant() {
        assert_eq!(
            parked(&mut lanes((1..=100).map(|sequence| message(&sequence.to_string(), sequence))), |_| true),
            []
        );
        let noisy = (1..=60).map(|sequence| of_tenant(1, sequence, usize::MAX));
        let mut lanes = lanes(noisy.chain([of_tenant(2, 61, usize::MAX)]));
        assert_eq!(parked(&mut lanes, |_| true), Vec::from_iter(11..=60));
        assert_eq!(started(&mut lanes)[..3], [1, 61, 2]);
    }
}
