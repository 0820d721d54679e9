//! Compares the stream behind a checkpoint with the database.

use std::collections::{BTreeSet, HashMap, HashSet};

use futures_util::future::try_join_all;
use replay::StoredEvent;
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::Uuid;

use super::RecoveryError;
use super::checkpoint::Checkpoint;
use super::stream::{Look, Message, Position, Stream};
use crate::delivery::{Incoming, Registry};

/// Messages that one statement looks up.
const PAGE: usize = 512;

/// An event of the service that the stream holds and the database does not know. Bodies are read again when they are needed.
#[derive(Debug, Clone)]
pub(super) struct Lost {
    pub(super) sequence: u64,
    pub(super) id: Uuid,
    pub(super) occurrence: Uuid,
    pub(super) causation_id: Option<Uuid>,
    pub(super) emitter: String,
    pub(super) key: String,
}

/// A delivery that the inbox has no record of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Missed {
    pub(super) sequence: u64,
    pub(super) subscriber: &'static str,
    /// The place of the subscriber among those that consume the event.
    pub(super) turn: usize,
    /// None for a message that cannot be decoded.
    pub(super) id: Option<Uuid>,
    pub(super) key: String,
}

/// What a database lacks, in the order of the stream.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) lost: Vec<Lost>,
    pub(super) missed: Vec<Missed>,
    /// Whether something of it had been committed. Deliveries in flight are missed by any database.
    pub(super) shows_loss: bool,
    pub(super) stream_created: OffsetDateTime,
    pub(super) last_sequence: u64,
}

pub(super) struct Surveyor<'a> {
    pub(super) pool: &'a PgPool,
    pub(super) stream: &'a Stream,
    pub(super) registry: &'a Registry,
    pub(super) service: &'static str,
    /// What was published before this may have been forgotten on purpose.
    pub(super) oldest: OffsetDateTime,
}

impl Surveyor<'_> {
    pub(super) async fn survey(&self, checkpoint: &Checkpoint) -> Result<Survey, RecoveryError> {
        let look = self.stream.look().await?;
        let from = self.start(checkpoint, &look).await?;
        let lost = self.lost_from(from, look.last_sequence).await?;
        // A consumer that was made anew has not come to the causes of the lost events yet.
        let delivered = look.consumer.map_or(0, |consumer| consumer.delivered);
        let until = lost.last().map_or(delivered, |last| last.sequence.max(delivered));
        let from = from.min(checkpoint.acknowledged + 1);
        let filters: BTreeSet<String> =
            self.registry.iter().flat_map(|it| it.reads()).map(|read| format!("evt.{read}.*")).collect();
        let mut missed = try_join_all(filters.iter().map(|filter| self.missed(filter, from, until))).await?.concat();
        missed.sort_by_key(|missed| (missed.sequence, missed.turn));
        let shows_loss =
            !lost.is_empty() || look.consumer.is_some_and(|now| were_acknowledged(&missed, checkpoint, now));
        Ok(Survey { lost, missed, shows_loss, stream_created: look.created, last_sequence: look.last_sequence })
    }

    /// The first sequence behind the checkpoint. Another stream, such as a mirror that has taken over, is searched by time.
    async fn start(&self, checkpoint: &Checkpoint, look: &Look) -> Result<u64, RecoveryError> {
        if look.created == checkpoint.stream_created && look.last_sequence >= checkpoint.last_sequence {
            return Ok(checkpoint.last_sequence + 1);
        }
        Ok(self.stream.find(look, checkpoint.last_stored_at).await?)
    }

    /// The next messages that match, up to the sequence `until`.
    async fn page(&self, filter: &str, from: &mut u64, until: u64) -> Result<Vec<Message>, RecoveryError> {
        let mut page = Vec::new();
        while *from <= until && page.len() < PAGE {
            let Some(message) = self.stream.next(filter, *from).await?.filter(|next| next.sequence <= until) else {
                break;
            };
            *from = message.sequence + 1;
            page.push(message);
        }
        Ok(page)
    }

    pub(super) async fn lost_from(&self, mut from: u64, until: u64) -> Result<Vec<Lost>, RecoveryError> {
        let (filter, mut lost, mut seen) = (format!("evt.{}.>", self.service), Vec::new(), HashSet::new());
        loop {
            let page = self.page(&filter, &mut from, until).await?;
            if page.is_empty() {
                return Ok(lost);
            }
            let decoded = page.into_iter().filter_map(|it| StoredEvent::new(it.raw, it.sequence, it.stored_at).ok());
            let events: Vec<StoredEvent> =
                decoded.filter(|event| event.stored_at().as_offset() >= self.oldest).collect();
            let known = known(self.pool, &events).await?;
            let is_known = |event: &StoredEvent| {
                known.get(&event.id()).is_some_and(|body| body.as_ref().is_none_or(|body| *body == event.raw().body))
            };
            lost.extend(events.iter().filter(|event| !is_known(event) && seen.insert(event.id())).map(Lost::of));
        }
    }

    async fn missed(&self, filter: &str, mut from: u64, until: u64) -> Result<Vec<Missed>, RecoveryError> {
        let mut missed = Vec::new();
        loop {
            let page = self.page(filter, &mut from, until).await?;
            if page.is_empty() {
                return Ok(missed);
            }
            let messages: Vec<Incoming> =
                page.into_iter().map(|it| Incoming::new(it.raw, it.sequence, it.stored_at, true)).collect();
            let concluded = concluded(self.pool, &messages).await?;
            for message in &messages {
                let hearing = message.subject_type().map(|read| self.registry.hearing(&read)).unwrap_or_default();
                let open = hearing.iter().map(|subscriber| subscriber.name()).enumerate();
                let open = open.filter(|(_, name)| !concluded.contains(&(message.id(), (*name).to_owned())));
                missed.extend(open.map(|(turn, subscriber)| Missed {
                    sequence: message.stream_sequence(),
                    subscriber,
                    turn,
                    id: message.metadata().ok().map(|metadata| metadata.id),
                    key: message.key().to_owned(),
                }));
            }
        }
    }
}

impl Lost {
    fn of(event: &StoredEvent) -> Self {
        Self {
            sequence: event.sequence(),
            id: event.id(),
            occurrence: event.occurrence(),
            // A scheduled event is a transaction of its own, and no part of the one that scheduled it.
            causation_id: event.metadata().causation_id.filter(|_| !event.is_scheduled()),
            emitter: event.emitter().to_owned(),
            key: event.metadata().key.clone(),
        }
    }
}

/// Whether the consumer has acknowledged any of them, which it does only after their commit.
fn were_acknowledged(missed: &[Missed], checkpoint: &Checkpoint, now: Position) -> bool {
    if checkpoint.consumer_created != Some(now.created) {
        return false;
    }
    let counts =
        |missed: &&Missed| missed.id.is_some() && checkpoint.subscribers.iter().any(|name| name == missed.subscriber);
    let sequences = missed.iter().filter(counts).map(|missed| missed.sequence);
    let sequences: BTreeSet<u64> =
        sequences.filter(|at| (checkpoint.acknowledged + 1..=now.delivered).contains(at)).collect();
    sequences.first().is_some_and(|first| *first <= now.acknowledged) || sequences.len() as u64 > now.in_flight
}

/// Those of the events that the database knows, with their bodies where they are still to be published.
async fn known(pool: &PgPool, events: &[StoredEvent]) -> sqlx::Result<HashMap<Uuid, Option<Vec<u8>>>> {
    let ids: Vec<Uuid> = events.iter().map(StoredEvent::id).collect();
    let rows = sqlx::query!(
        r#"
        select event_id as "event_id!", payload as "payload?" from mesh.outbox where event_id = any ($1)
        union all select event_id, payload from mesh.outbox_dead where event_id = any ($1)
        union all select event_id, null from mesh.outbox_sent where event_id = any ($1)
        "#,
        &ids,
    );
    Ok(rows.fetch_all(pool).await?.into_iter().map(|row| (row.event_id, row.payload)).collect())
}

async fn concluded(pool: &PgPool, messages: &[Incoming]) -> sqlx::Result<HashSet<(Uuid, String)>> {
    let ids: Vec<Uuid> = messages.iter().map(Incoming::id).collect();
    let rows = sqlx::query!("select event_id, subscriber from mesh.inbox where event_id = any ($1)", &ids);
    Ok(rows.fetch_all(pool).await?.into_iter().map(|row| (row.event_id, row.subscriber)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_cannot_be_in_flight_shows_a_loss() {
        let created = OffsetDateTime::UNIX_EPOCH;
        let checkpoint = Checkpoint {
            stream_created: created,
            last_sequence: 10,
            last_stored_at: created,
            consumer_created: Some(created),
            acknowledged: 10,
            subscribers: vec!["old".to_owned()],
        };
        let now = Position { created, acknowledged: 20, delivered: 30, in_flight: 2 };
        let shows = |subscriber, sequences: &[u64], now| {
            let missed =
                |&sequence| Missed { sequence, subscriber, turn: 0, id: Some(Uuid::nil()), key: String::new() };
            were_acknowledged(&sequences.iter().map(missed).collect::<Vec<_>>(), &checkpoint, now)
        };
        assert!(shows("old", &[20], now));
        assert!(shows("old", &[21, 22, 23], now));
        assert!(!shows("old", &[10, 21, 30, 31], now));
        assert!(!shows("new", &[20], now));
        assert!(!shows("old", &[20], Position { created: created + time::Duration::SECOND, ..now }));
    }
}
