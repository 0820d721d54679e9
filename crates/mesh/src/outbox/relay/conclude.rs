//! Applies the outcomes of a publish round, and the results of moving rows out of the outbox.

use std::time::Duration;

use tokio::time::Instant;

use super::blocked::ATTEMPTS_MAX;
use super::keeper::HeldLeases;
use super::outcome::Publication;
use super::publish::Round;
use super::row::Row;
use super::settle::{self, Acknowledged, Stayed, StreamIdentity};
use super::settler::Moved;
use super::{Relay, TurnError};
use crate::base::metrics::{self, PublishMethod};
use crate::nats::method::Method;

/// How often the keys with dead rows are reloaded.
const DEAD_KEYS_EVERY: Duration = Duration::from_secs(2);

/// The overall result of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RoundEnd {
    /// Every row was stored.
    Stored,
    /// Some rows were stored or refused, others not.
    Partly,
    /// No row was stored or refused: the broker as a whole is failing, so no key backs off.
    Nothing,
}

impl Relay {
    /// Acts on the outcomes of a round.
    pub(super) async fn conclude(
        &mut self,
        identity: StreamIdentity,
        rows: &[Row],
        round: Round,
    ) -> Result<RoundEnd, TurnError> {
        let mut stored = Vec::with_capacity(rows.len());
        let mut unknown = Vec::new();
        let mut refused = Vec::new();
        let mut remembered = Vec::new();
        let mut given_back = Vec::new();
        let now = self.context.clock.now().as_offset();
        self.reader.remember(rows, &round.outcomes);
        for (row, outcome) in rows.iter().zip(round.outcomes) {
            match outcome {
                Publication::Stored(sequence) => {
                    self.reader.blocked.stored(&row.key);
                    // An event that is republished days later would distort the publish latency.
                    if row.lost_sequence.is_none() {
                        metrics::publish_latency((now - row.occurred_at).try_into().unwrap_or_default());
                    }
                    stored.push(acknowledged(row, sequence));
                    continue;
                }
                Publication::Unknown(why) => unknown.push((row, why)),
                Publication::Refused(why) => refused.push((row, why)),
                Publication::Remembered => remembered.push(row),
                Publication::HeldBack => {}
            }
            given_back.push(row.seq);
        }
        metrics::relay_published(published_as(round.method), stored.len() as u64);
        let is_silent = stored.is_empty() && refused.is_empty() && remembered.is_empty();
        let end = match (stored.len() == rows.len(), is_silent) {
            (true, _) => RoundEnd::Stored,
            (false, false) => RoundEnd::Partly,
            (false, true) => RoundEnd::Nothing,
        };
        if !stored.is_empty() {
            let moved = self.settler.start(identity, stored).await;
            self.take_in(moved);
        }
        self.reader.give_back(given_back);
        if let Some((_, why)) = unknown.first() {
            metrics::relay_failed("unknown");
            self.context.ops.relay_error(self.context.clock.now(), why);
            tracing::warn!(rows = unknown.len(), why, "the outcome of publishes is unknown; they are sent again");
        }
        if end == RoundEnd::Partly {
            let now = Instant::now();
            let scale = self.jitter();
            unknown.iter().for_each(|(row, _)| self.reader.blocked.failed(&row.key, now, scale));
        }
        remembered.into_iter().for_each(|row| self.wait_out(row));
        for (row, why) in refused {
            self.refuse(row, &why).await?;
        }
        Ok(end)
    }

    /// Backs off the key of a row that the server deduplicates but no longer holds, until the duplicate window ends.
    fn wait_out(&mut self, row: &Row) {
        metrics::relay_failed("remembered");
        tracing::debug!(event = %row.event_id, "the server remembers an event that it has lost");
        let scale = self.jitter();
        self.reader.blocked.failed(&row.key, Instant::now(), scale);
    }

    /// Counts a refusal by the broker and backs off the row's key. Moves the row to `outbox_dead` when its attempts are
    /// exhausted.
    async fn refuse(&mut self, row: &Row, why: &str) -> Result<(), TurnError> {
        metrics::relay_failed("refused");
        self.context.ops.relay_error(self.context.clock.now(), why);
        let attempts = row.attempts + 1;
        tracing::error!(event = %row.event_id, subject = row.subject, attempts, why, "the broker refused an event");
        if attempts >= ATTEMPTS_MAX {
            // Block the key first: the move may succeed although its reply is lost. If it failed, the next reload unblocks the
            // key.
            self.reader.blocked.died(&row.key);
            let mut connection = self.pool.take().await?;
            settle::move_dead(&mut *connection, self.context.instance, row, why).await?;
            self.pool.keep(connection);
        } else {
            // Block the key first, because counting may fail.
            let scale = self.jitter();
            self.reader.blocked.failed(&row.key, Instant::now(), scale);
            let mut connection = self.pool.take().await?;
            settle::count_refusal(&mut *connection, self.context.instance, row, why).await?;
            self.pool.keep(connection);
        }
        Ok(())
    }

    fn jitter(&self) -> f64 {
        0.5 + self.context.clock.random() / 2.0
    }

    /// Drops the rows that were read ahead. They may include later rows of a key whose earlier row was not stored.
    pub(super) fn drop_ahead(&mut self) {
        let ahead = std::mem::take(&mut self.ahead);
        self.reader.give_back(ahead.rows.iter().map(|row| row.seq));
    }

    pub(super) fn take_in(&mut self, moved: Vec<Moved>) {
        for Moved { sequences, complete, stayed } in moved {
            self.hold_back(&sequences, stayed);
            if complete {
                self.reader.settled(sequences);
            } else {
                self.reader.give_back(sequences);
                self.forget("acknowledged rows did not leave the outbox: a lease was lost");
            }
        }
    }

    /// Blocks the keys of rows that `stayed` in the outbox after a move, so that they are not republished before they can be
    /// moved.
    fn hold_back(&mut self, sequences: &[i64], stayed: Vec<Stayed>) {
        if let Some(first) = stayed.first() {
            metrics::relay_failed("not_moved");
            self.context.ops.relay_error(self.context.clock.now(), settle::STAYS);
            tracing::error!(rows = stayed.len(), event = %first.acknowledged.event_id, key = first.key, "{}", settle::STAYS);
        }
        let left: Vec<i64> = stayed.iter().map(|row| row.acknowledged.seq).collect();
        self.reader.blocked.unmoved.take_in(sequences, stayed);
        self.reader.give_back(left);
    }

    /// Retries the move of rows that stayed in the outbox, when it is due.
    pub(super) async fn follow_unmoved(&mut self, identity: StreamIdentity) -> Result<(), TurnError> {
        let rows = self.reader.blocked.unmoved.due(identity, Instant::now());
        if !rows.is_empty() {
            let moved = self.settler.start(identity, rows).await;
            self.take_in(moved);
        }
        if self.reader.blocked.unmoved.are_too_many() { Err(TurnError::Unmoved) } else { Ok(()) }
    }

    /// Periodically reloads the keys that are blocked by a dead row.
    pub(super) async fn follow_dead_keys(&mut self) -> Result<(), TurnError> {
        if Instant::now() >= self.dead_keys_due {
            let mut connection = self.pool.take().await?;
            self.reader.set_dead_keys(settle::dead_keys(&mut *connection).await?);
            self.pool.keep(connection);
            self.reader.blocked.prune(Instant::now());
            self.dead_keys_due = Instant::now() + DEAD_KEYS_EVERY;
        }
        Ok(())
    }

    /// Drops all state that depends on the leases, and requests a renewal.
    pub(super) fn forget(&mut self, why: &'static str) {
        tracing::warn!(why, "the relay renews its leases and rereads the outbox");
        metrics::relay_failed("lease_lost");
        self.drop_ahead();
        self.reader.set_leases(&[]);
        self.held = HeldLeases { renewal: self.held.renewal, ..HeldLeases::default() };
        self.shared.doubt();
    }
}

fn acknowledged(row: &Row, stream_sequence: i64) -> Acknowledged {
    let Row { bucket_group, seq, event_id, epoch, .. } = *row;
    Acknowledged { bucket_group, seq, event_id, epoch, stream_sequence }
}

fn published_as(method: Method) -> PublishMethod {
    match method {
        Method::Pipelined => PublishMethod::Single,
        Method::Batch => PublishMethod::Batch,
    }
}

#[cfg(test)]
mod tests;
