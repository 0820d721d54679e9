//! Finds the events and deliveries after a checkpoint that the stream holds and the database lacks.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use capture::StoredEvent;
use futures_util::future::try_join_all;
use ordering::recovery::{Lost, Missed, Standing};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::Uuid;

use super::checkpoint::Checkpoint;
use super::subscribers::{Subscribers, delivery};
use super::{RecoveryError, letters};
use crate::delivery::Incoming;
use crate::delivery::versions::find_readable;
use crate::nats::stream::{ConsumerPosition, Stream, StreamState};
use crate::store::postgres::claims;
use crate::store::postgres::erasure::gaps;

/// Messages that one statement looks up.
const PAGE: usize = 512;

/// Parts of a long range that are read at the same time. Requests wait for the survey, and each message is a round trip.
const PARTS: u64 = 8;

/// Stands for the subscribers of an external program, whose names are unknown.
const EXTERNAL: &str = "";

/// The events and deliveries that the database lacks, in stream order.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) lost: Vec<Lost>,
    pub(super) missed: Vec<Missed>,
    /// The deliveries that the database has as dead letters, and that may have committed since. They are in no order.
    pub(super) letters: Vec<Missed>,
    /// Whether any of them had been committed. Deliveries in flight are missing from a healthy database too.
    pub(super) shows_loss: bool,
    /// Whether the consumer's count accounts for all missed deliveries above its floor, other than the causes of lost events.
    pub(super) is_rest_in_flight: bool,
    /// The time up to which the stream cannot show what the database has lost.
    pub(super) unchecked_until: Option<OffsetDateTime>,
    /// The deleted sequences that belong to no erasure that the database knows.
    pub(super) deleted: Vec<u64>,
    pub(super) state: StreamState,
}

pub(super) struct Surveyor<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) stream: &'a Stream,
    pub(super) subscribers: &'a Subscribers<'a>,
    pub(super) service: &'static str,
    pub(super) now: OffsetDateTime,
    /// Events that were published before this may have been removed from `outbox_sent` on purpose.
    pub(super) oldest: OffsetDateTime,
}

/// The service's own events that the database does not know.
#[derive(Default)]
struct Unknown {
    lost: Vec<Lost>,
    flows: HashSet<Uuid>,
    /// When the latest event was stored that may have been removed by retention instead of being lost.
    unchecked_until: Option<OffsetDateTime>,
}

impl Surveyor<'_> {
    /// `is_restart` is for a database that looks as if it had only been restarted.
    pub(super) async fn survey(&self, checkpoint: &Checkpoint, is_restart: bool) -> Result<Survey, RecoveryError> {
        let state = checkpoint.fill_floor(self.stream.state().await?);
        let start = self.start(checkpoint, &state).await?;
        let Unknown { lost, flows, unchecked_until } = self.unknown(start, state.last_sequence).await?;
        let from = start.min(checkpoint.acknowledged + 1);
        let delivered = state.consumer.map_or(0, |consumer| consumer.delivered);
        let mut missed = self.missed(&state, from, delivered).await?;
        if self.stream.is_consumed_externally() && is_restart && lost.is_empty() && !is_inbox_used(self.pool).await? {
            missed.clear();
        }
        let same_consumer = checkpoint.same_consumer(&state);
        let causes: HashSet<(Uuid, &str)> =
            lost.iter().filter_map(|event| Some((event.causation_id?, event.emitter.as_str()))).collect();
        let is_cause = |missed: &Missed| missed.id.is_some_and(|id| causes.contains(&(id, missed.subscriber)));
        let is_subscriber = |name: &str| self.subscribers.registry.named(name).is_some();
        let found: HashSet<(Uuid, &str)> = missed.iter().filter_map(|it| Some((it.id?, it.subscriber))).collect();
        let lacks_causes = causes.iter().any(|cause @ (_, emitter)| is_subscriber(emitter) && !found.contains(cause));
        // A recreated or rewound consumer has not reached the causes of the lost events yet, so search ahead of it. For any
        // other consumer, that range is only its backlog.
        if let Some(last) = lost.last().filter(|_| same_consumer.is_none() || lacks_causes) {
            let mut ahead = self.missed(&state, from.max(delivered + 1), last.sequence).await?;
            if same_consumer.is_some() {
                ahead.truncate(ahead.iter().rposition(is_cause).map_or(0, |last| last + 1));
            }
            missed.extend(ahead);
        }
        let shows_loss =
            !lost.is_empty() || state.consumer.is_some_and(|now| were_acknowledged(&missed, checkpoint, now));
        let is_rest_in_flight =
            state.consumer.filter(|_| same_consumer.is_some() || lost.is_empty()).is_some_and(|now| {
                let rest = missed.iter().filter(|it| !is_cause(it)).map(|missed| missed.sequence);
                let rest: HashSet<u64> =
                    rest.filter(|at| (now.acknowledged + 1..=now.delivered).contains(at)).collect();
                rest.len() as u64 <= now.in_flight
            });
        let unerased =
            StreamState { first_sequence: gaps::unexpired_from(self.pool, state.first_sequence).await?, ..state };
        // The deletions are read last, so that they include any that happened during the survey.
        let deleted = gaps::unrecorded(self.pool, state.created, &self.stream.deleted().await?).await?;
        let mut unchecked_until = unchecked_until.max(checkpoint.gap_until(&unerased, is_restart, self.now));
        if checkpoint.is_followed_by(&deleted, start) {
            unchecked_until = unchecked_until.max(Some(self.now));
        }
        let letters = self.letters(&lost, &missed, flows).await?;
        Ok(Survey { lost, missed, letters, shows_loss, is_rest_in_flight, unchecked_until, deleted, state })
    }

    /// Whether the stream has an event of the service after `sequence` that the database does not know.
    pub(super) async fn has_lost_after(&self, sequence: u64) -> Result<bool, RecoveryError> {
        let last = self.stream.state().await?.last_sequence;
        Ok(!self.unknown(sequence + 1, last).await?.lost.is_empty())
    }

    /// The deliveries of the sequences `from..=until` that the inbox has no record of, in order.
    pub(super) async fn missed(
        &self,
        state: &StreamState,
        from: u64,
        until: u64,
    ) -> Result<Vec<Missed>, RecoveryError> {
        let filters: BTreeSet<String> = if self.stream.is_consumed_externally() {
            self.stream.filters().await?.into_iter().collect()
        } else {
            self.subscribers.filters()
        };
        let floor = state.consumer.map_or(0, |consumer| consumer.acknowledged);
        let mut scans = Vec::new();
        for filter in &filters {
            scans.extend(parts(from, until).map(|part| self.missed_on(filter, part, floor)));
        }
        let mut missed = try_join_all(scans).await?.concat();
        missed.sort_by_key(|missed| (missed.sequence, missed.turn));
        Ok(missed)
    }

    /// Whether the subscriber gets the message's event in another major version.
    async fn has_readable_version(&self, subscriber: &str, message: &Incoming) -> Result<bool, RecoveryError> {
        let subscriber = self.subscribers.registry.named(subscriber);
        let Some(subscriber) = subscriber.filter(|it| it.lacks_version_of(message)) else { return Ok(false) };
        Ok(find_readable(self.stream, &**subscriber, message).await?.is_some())
    }

    /// The first sequence after the checkpoint. Another stream, such as a mirror that has taken over, is searched by time.
    async fn start(&self, checkpoint: &Checkpoint, state: &StreamState) -> Result<u64, RecoveryError> {
        if checkpoint.is_in(state) {
            return Ok(checkpoint.last_sequence + 1);
        }
        Ok(self.stream.find(state, checkpoint.last_stored_at).await?)
    }

    async fn unknown(&self, from: u64, until: u64) -> Result<Unknown, RecoveryError> {
        let scans: Vec<_> = parts(from, until).map(|part| self.unknown_in_part(part)).collect();
        let mut all = Unknown::default();
        let mut seen = HashSet::new();
        for part in try_join_all(scans).await? {
            all.lost.extend(part.lost.into_iter().filter(|event| seen.insert(event.id)));
            all.flows.extend(part.flows);
            all.unchecked_until = all.unchecked_until.max(part.unchecked_until);
        }
        Ok(all)
    }

    async fn unknown_in_part(&self, mut unread: Range<u64>) -> Result<Unknown, RecoveryError> {
        let filter = format!("evt.{}.>", self.service);
        let mut unknown = Unknown::default();
        loop {
            let page = self.stream.page(&filter, &mut unread, PAGE).await?;
            if page.is_empty() {
                return Ok(unknown);
            }
            let events = page.into_iter().filter_map(|it| StoredEvent::new(it.raw, it.sequence, it.stored_at).ok());
            // An external producer's event was never in this database, even if its type is of the service's domain.
            let events: Vec<StoredEvent> = events.filter(|event| !event.metadata().is_external()).collect();
            let known = known(self.pool, &events).await?;
            for event in &events {
                if known.get(&event.id()).is_some_and(|body| body.as_ref().is_none_or(|body| *body == event.raw().body))
                {
                    continue;
                }
                let stored_at = event.stored_at().as_offset();
                if stored_at < self.oldest && !is_ahead_of_its_key(self.pool, event).await? {
                    unknown.unchecked_until = Some(stored_at);
                } else {
                    unknown.lost.push(as_lost(event));
                    unknown.flows.insert(event.metadata().correlation_id);
                }
            }
        }
    }

    async fn missed_on(&self, filter: &str, mut unread: Range<u64>, floor: u64) -> Result<Vec<Missed>, RecoveryError> {
        let mut missed = Vec::new();
        loop {
            let page = self.stream.page(filter, &mut unread, PAGE).await?;
            if page.is_empty() {
                return Ok(missed);
            }
            let messages: Vec<Incoming> =
                page.into_iter().map(|it| Incoming::new(it.raw, it.sequence, it.stored_at, true)).collect();
            let mut concluded = concluded(self.pool, &messages).await?;
            if self.stream.is_consumed_externally() {
                concluded = concluded.into_iter().map(|(id, _)| (id, EXTERNAL.to_owned())).collect();
            }
            for message in &messages {
                let standing = if message.stream_sequence() > floor { Standing::Open } else { Standing::Acknowledged };
                let standing =
                    |name: &str| ids(message).all(|id| !concluded.contains(&(id, name.to_owned()))).then_some(standing);
                if !self.stream.is_consumed_externally() {
                    for delivery in self.subscribers.deliveries(message, standing) {
                        if !self.has_readable_version(delivery.subscriber, message).await? {
                            missed.push(delivery);
                        }
                    }
                } else if message.metadata().is_ok() {
                    // The id under which the program records an invalid event is unknown.
                    missed.extend(standing(EXTERNAL).map(|standing| delivery(message, EXTERNAL, standing)));
                }
            }
        }
    }

    /// The dead letters that may have run in the transactions of the lost events, or before them.
    async fn letters(&self, lost: &[Lost], missed: &[Missed], flows: HashSet<Uuid>) -> sqlx::Result<Vec<Missed>> {
        if lost.is_empty() {
            return Ok(Vec::new());
        }
        let mut keys: HashSet<&str> = lost.iter().map(|event| event.key.as_str()).collect();
        keys.extend(missed.iter().map(|missed| missed.key.as_str()));
        letters::related(self.pool, self.subscribers, &Vec::from_iter(keys), &Vec::from_iter(flows)).await
    }
}

/// Splits `from..=until` into at most [`PARTS`] ranges, none shorter than a page but the last.
fn parts(from: u64, until: u64) -> impl Iterator<Item = Range<u64>> {
    let length = (until + 1).saturating_sub(from).div_ceil(PARTS).max(PAGE as u64);
    let starts = (0..PARTS).map(move |part| from + part * length).filter(move |start| *start <= until);
    starts.map(move |start| start..(until + 1).min(start + length))
}

/// Whether this delivery would be in the inbox once acknowledged, so that its absence shows a loss.
pub(super) fn shows_loss(missed: &Missed, checkpoint: &Checkpoint) -> bool {
    let was_subscribed = checkpoint.subscribers.iter().any(|name| name == missed.subscriber);
    missed.id.is_some() && (was_subscribed || missed.subscriber == EXTERNAL)
}

fn as_lost(event: &StoredEvent) -> Lost {
    let position = event.raw().headers.iter().find(|(name, _)| name == envelope::headers::MESH_POSITION);
    Lost {
        sequence: event.sequence(),
        position: position.and_then(|(_, position)| position.parse().ok()),
        id: event.id(),
        occurrence: event.occurrence(),
        // A scheduled event is a transaction of its own, and no part of the one that scheduled it.
        causation_id: event.metadata().causation_id.filter(|_| !event.is_scheduled()),
        emitter: event.emitter().to_owned(),
        key: event.metadata().key.clone(),
    }
}

/// Whether the consumer has acknowledged any of the missed deliveries, which it does only after their commit.
fn were_acknowledged(missed: &[Missed], checkpoint: &Checkpoint, now: ConsumerPosition) -> bool {
    if checkpoint.consumer_created != Some(now.created) {
        return false;
    }
    let sequences = missed.iter().filter(|missed| shows_loss(missed, checkpoint)).map(|missed| missed.sequence);
    let sequences: BTreeSet<u64> =
        sequences.filter(|at| (checkpoint.acknowledged + 1..=now.delivered).contains(at)).collect();
    sequences.first().is_some_and(|first| *first <= now.acknowledged) || sequences.len() as u64 > now.in_flight
}

/// The given events that the database knows, with the bodies of those that are still unpublished.
async fn known(pool: &PgPool, events: &[StoredEvent]) -> sqlx::Result<HashMap<Uuid, Option<Vec<u8>>>> {
    let ids: Vec<Uuid> = events.iter().map(StoredEvent::id).collect();
    let rows = sqlx::query!(
        r#"
        select event_id as "event_id!", payload as "payload?" from mesh.outbox where event_id = any ($1)
        union all select event_id, payload from mesh.outbox_dead where event_id = any ($1)
        union all select event_id, null from mesh.outbox_sent where event_id = any ($1)
        union all select event_id, null from mesh.erased_event where event_id = any ($1)
        "#,
        &ids,
    );
    Ok(rows.fetch_all(pool).await?.into_iter().map(|row| (row.event_id, row.payload)).collect())
}

/// Whether the database never assigned the event's sequence number. The key's version outlives the event's row in `outbox_sent`.
async fn is_ahead_of_its_key(pool: &PgPool, event: &StoredEvent) -> sqlx::Result<bool> {
    let version =
        sqlx::query_scalar!("select version from mesh.key_version where partition_key = $1", event.metadata().key);
    Ok(version.fetch_optional(pool).await?.map_or(0, i64::unsigned_abs) < event.metadata().sequence)
}

/// An external program need not use the inbox, and then every delivery would look lost.
async fn is_inbox_used(pool: &PgPool) -> sqlx::Result<bool> {
    sqlx::query_scalar!(r#"select exists (select from mesh.inbox) as "is_used!""#).fetch_one(pool).await
}

/// The ids under which the inbox may have a message.
fn ids(message: &Incoming) -> impl Iterator<Item = Uuid> {
    [message.id()].into_iter().chain(message.unscoped_id())
}

async fn concluded(pool: &PgPool, messages: &[Incoming]) -> sqlx::Result<HashSet<(Uuid, String)>> {
    let ids: Vec<Uuid> = messages.iter().flat_map(ids).collect();
    claims::concluded(pool, &ids).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_range_cover_each_sequence_once() {
        for length in [0, 1, 511, 512, 513, 4_096, 4_097, 10_001] {
            let covered = parts(7, 6 + length).flatten();
            assert!(covered.eq(7..7 + length), "{length}");
        }
        assert_eq!(parts(7, 0).count(), 0);
    }

    #[test]
    fn only_deliveries_that_cannot_be_in_flight_show_a_loss() {
        let created = OffsetDateTime::UNIX_EPOCH;
        let checkpoint = Checkpoint {
            stream_created: created,
            last_sequence: 10,
            last_stored_at: created,
            consumer_created: Some(created),
            acknowledged: 10,
            subscribers: vec!["old".to_owned()],
            backlog_from: None,
            unconfirmed: None,
        };
        let now = ConsumerPosition {
            created,
            acknowledged: 20,
            is_floor_known: true,
            delivered: 30,
            in_flight: 2,
            waiting: 0,
        };
        let shows = |subscriber, sequences: &[u64], now| {
            let missed = |&sequence| Missed {
                sequence,
                subscriber,
                turn: 0,
                id: Some(Uuid::nil()),
                flow: None,
                key: String::new(),
                open_call: None,
                keeps_key_order: false,
                handler: ordering::recovery::Handler::Plain,
                standing: Standing::Open,
            };
            were_acknowledged(&sequences.iter().map(missed).collect::<Vec<_>>(), &checkpoint, now)
        };
        assert!(shows("old", &[20], now));
        assert!(shows("old", &[21, 22, 23], now));
        assert!(!shows("old", &[10, 21, 30, 31], now));
        assert!(!shows("new", &[20], now));
        assert!(!shows("old", &[20], ConsumerPosition { created: created + time::Duration::SECOND, ..now }));
    }
}
