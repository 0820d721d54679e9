//! Publishes rows to JetStream and collects the outcome of each. Nothing here touches the database.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use async_nats::{SubscribeError, Subscriber};
use futures_util::StreamExt;
use tokio::time::{Instant, sleep, timeout_at};

use super::ahead::Prepared;
use super::outcome::{self, Publication};
use super::row::Row;
use crate::base::context::ServiceContext;
use crate::base::{failpoints, patience};
use crate::nats::batch::{self, BatchEnd};
use crate::nats::method::{BATCH_MAX, Method, MethodChoice};
use crate::nats::{ACK_TIMEOUT, Broker, Connection, Since};

/// Publishes rounds of rows.
#[derive(Debug)]
pub(super) struct Publisher {
    broker: Arc<Broker>,
    context: Arc<ServiceContext>,
    methods: MethodChoice,
    /// Whether the outcome of the last batch is unknown.
    batch_in_doubt: bool,
    inbox: Option<Inbox>,
}

/// The subscription for the acknowledgements of single messages. The client's own requests would each leak an entry if they get
/// no reply, as a forbidden publish never does.
#[derive(Debug)]
struct Inbox {
    /// The generation of its client.
    generation: u64,
    prefix: String,
    replies: Subscriber,
    /// The number of messages sent, which makes each reply subject unique.
    sent: u64,
}

impl Inbox {
    async fn open(Connection { client, generation, .. }: &Connection) -> Result<Self, SubscribeError> {
        let prefix = client.new_inbox();
        let replies = client.subscribe(format!("{prefix}.*")).await?;
        Ok(Self { generation: *generation, prefix, replies, sent: 0 })
    }
}

/// A round's publish method and its outcomes, one per row.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) method: Method,
    pub(super) outcomes: Vec<Publication>,
}

impl Publisher {
    pub(super) fn new(broker: Arc<Broker>, context: Arc<ServiceContext>) -> Self {
        Self { broker, context, methods: MethodChoice::default(), batch_in_doubt: false, inbox: None }
    }

    /// Chooses the method for the round after one of this size. `None` while a batch is in doubt.
    pub(super) fn choose_ahead(&mut self, rows: usize) -> Option<Method> {
        (!self.batch_in_doubt).then(|| self.choose(rows))
    }

    fn choose(&mut self, rows: usize) -> Method {
        self.methods.choose(rows.min(BATCH_MAX))
    }

    /// Publishes the rows, which are in sequence order for each key. Returns when the outcome of every row is known to be
    /// stored, refused, or unknown; nothing is left in flight. `prepared` is what was done for these rows ahead.
    pub(super) async fn publish(&mut self, rows: &[Row], prepared: Option<Prepared>) -> Round {
        let begun = Instant::now();
        let round = match prepared {
            _ if self.batch_in_doubt => self.pipelined(rows).await,
            Some(Prepared::Batch(staged)) if staged.is_whole(&self.broker) => {
                let end = batch::complete(&self.broker, staged, rows).await;
                self.ended(end, rows).await
            }
            Some(Prepared::Pipelined) => self.pipelined(rows).await,
            Some(Prepared::Batch(_)) => self.batch(rows).await,
            None => match self.choose(rows.len()) {
                Method::Batch => self.batch(rows).await,
                Method::Pipelined => self.pipelined(rows).await,
            },
        };
        if round.outcomes.iter().all(|outcome| matches!(outcome, Publication::Stored(_))) {
            self.methods.measured(round.method, rows.len(), begun.elapsed());
        }
        round
    }

    /// Publishes the rows as one atomic batch.
    async fn batch(&mut self, rows: &[Row]) -> Round {
        let id = self.context.clock.draw_id().to_string();
        let end = batch::publish(&self.broker, id, rows).await;
        self.ended(end, rows).await
    }

    /// Maps a batch's result to outcomes. Falls back to single messages if the batch was refused, as for a duplicate id or a
    /// denied subject.
    async fn ended(&mut self, end: BatchEnd, rows: &[Row]) -> Round {
        match end {
            BatchEnd::Stored(first) => {
                let outcomes = (first..).take(rows.len()).map(outcome::at).collect();
                Round { method: Method::Batch, outcomes }
            }
            BatchEnd::Unknown(why) => {
                // Resend the rows one by one. If they were stored, a batch of duplicate ids would be refused whole; if one row
                // is at fault, only single publishes reveal which.
                self.batch_in_doubt = true;
                tracing::warn!(why, rows = rows.len(), "the outcome of an atomic batch is unknown");
                let outcomes = vec![Publication::Unknown(why); rows.len()];
                Round { method: Method::Batch, outcomes }
            }
            BatchEnd::Refused(why) => {
                tracing::debug!(why, rows = rows.len(), "the batch was refused as a whole; publishing row by row");
                self.pipelined(rows).await
            }
        }
    }

    /// Waves of single messages: in each, the first unpublished row of every key. After a failure, the later rows of that
    /// key are held back, so that no retry is ever stored behind a later row.
    async fn pipelined(&mut self, rows: &[Row]) -> Round {
        let mut outcomes = vec![Publication::HeldBack; rows.len()];
        let mut failed: HashSet<&str> = HashSet::new();
        for wave in waves(rows) {
            let wave: Vec<usize> =
                wave.into_iter().filter(|&index| !failed.contains(rows[index].key.as_str())).collect();
            for (index, outcome) in self.wave(rows, &wave).await {
                if !matches!(outcome, Publication::Stored(_)) {
                    failed.insert(&rows[index].key);
                }
                outcomes[index] = outcome;
            }
        }
        Round { method: Method::Pipelined, outcomes }
    }

    async fn wave(&mut self, rows: &[Row], wave: &[usize]) -> Vec<(usize, Publication)> {
        let since = Since::now(self.broker.events());
        let connection = self.broker.connection();
        // The client's buffer does not drain while it is disconnected.
        let deadline = Instant::now() + patience::limit(ACK_TIMEOUT);
        let unsent = || Publication::Unknown("the NATS client takes no messages".to_owned());
        let mut inbox = match self.inbox.take().filter(|inbox| inbox.generation == connection.generation) {
            Some(inbox) => inbox,
            None => match timeout_at(deadline, Inbox::open(&connection)).await {
                Ok(Ok(inbox)) => inbox,
                Ok(Err(_)) | Err(_) => return wave.iter().map(|&index| (index, unsent())).collect(),
            },
        };
        let mut settled = Vec::with_capacity(wave.len());
        let mut open = HashMap::with_capacity(wave.len());
        for &index in wave {
            let row = &rows[index];
            match row.wire_headers() {
                Err(error) => settled.push((index, Publication::Refused(error.to_string()))),
                Ok(headers) => {
                    inbox.sent += 1;
                    let reply = format!("{}.{}", inbox.prefix, inbox.sent);
                    let (subject, payload) = (row.subject.clone(), row.payload.clone());
                    let sending =
                        connection.client.publish_with_reply_and_headers(subject, reply.clone(), headers, payload);
                    match timeout_at(deadline, sending).await {
                        Ok(Ok(())) => {
                            open.insert(reply, index);
                        }
                        Ok(Err(error)) => settled.push((index, outcome::from_unsent(&error))),
                        Err(_) => settled.push((index, unsent())),
                    }
                }
            }
            failpoints::hit("relay.mid_batch");
        }
        failpoints::hit("relay.after_publish_before_ack");
        self.acknowledgements(rows, &mut inbox.replies, open, since, &mut settled).await;
        self.inbox = Some(inbox);
        if settled.iter().any(|(_, outcome)| matches!(outcome, Publication::Stored(_))) {
            self.batch_in_doubt = false;
        }
        settled
    }

    /// Waits until every sent row has an outcome. `open` has their indexes by reply subject.
    async fn acknowledgements(
        &self,
        rows: &[Row],
        replies: &mut Subscriber,
        mut open: HashMap<String, usize>,
        since: Since,
        settled: &mut Vec<(usize, Publication)>,
    ) {
        let events = self.broker.events();
        let disconnected = events.disconnected_since(since.disconnects);
        let refused = events.refused_since(since.refusals);
        let timed_out = sleep(patience::limit(ACK_TIMEOUT));
        tokio::pin!(disconnected, refused, timed_out);
        let why = loop {
            if open.is_empty() {
                return;
            }
            tokio::select! {
                biased;
                Some(reply) = replies.next() => if let Some(index) = open.remove(reply.subject.as_str()) {
                    settled.push((index, outcome::from_reply(&reply.payload, rows[index].lost_sequence)));
                },
                // A refused publish is never acknowledged: waiting out the time-out would hold up the other keys.
                seen = &mut refused => {
                    refused.set(events.refused_since(seen));
                    open.retain(|_, &mut index| match events.refusal(since.refusals, &rows[index].subject) {
                        Some(words) => {
                            settled.push((index, Publication::Refused(words)));
                            false
                        }
                        None => true,
                    });
                }
                // No acknowledgement arrives after a lost connection either.
                () = &mut disconnected => break "the connection was lost before the acknowledgement",
                () = &mut timed_out => break "timed out waiting for the acknowledgement",
            }
        };
        settled.extend(open.into_values().map(|index| (index, Publication::Unknown(why.to_owned()))));
    }
}

/// Splits rows into waves with each key at most once per wave, keeping each key's order.
fn waves(rows: &[Row]) -> Vec<Vec<usize>> {
    let mut depth: HashMap<&str, usize> = HashMap::new();
    let mut waves: Vec<Vec<usize>> = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let wave = depth.entry(&row.key).and_modify(|wave| *wave += 1).or_insert(0);
        if *wave == waves.len() {
            waves.push(Vec::new());
        }
        waves[*wave].push(index);
    }
    waves
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use time::OffsetDateTime;
    use uuid::Uuid;

    use super::*;

    fn row(seq: i64, key: &str) -> Row {
        Row {
            bucket_group: 0,
            seq,
            event_id: Uuid::from_u128(seq.unsigned_abs().into()),
            subject: String::new(),
            key: key.to_owned(),
            key_version: seq,
            headers: "[]".to_owned(),
            payload: Bytes::new(),
            occurred_at: OffsetDateTime::UNIX_EPOCH,
            attempts: 0,
            lost_sequence: None,
            epoch: 1,
        }
    }

    #[test]
    fn a_wave_holds_each_key_once_and_keeps_its_order() {
        let rows: Vec<Row> = [(1, "a"), (2, "a"), (3, "b"), (4, "a"), (5, "b")].map(|(seq, key)| row(seq, key)).into();
        assert_eq!(waves(&rows), [vec![0, 2], vec![1, 4], vec![3]]);
        assert_eq!(waves(&[]), Vec::<Vec<usize>>::new());
    }
}
