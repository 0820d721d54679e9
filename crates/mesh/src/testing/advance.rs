//! Lets time pass in a test bed.

use std::time::Duration;

use anyhow::Context;
use envelope::RawMessage;
use time::OffsetDateTime;

use super::{OutboxRow, TestBed};
use crate::delivery::Verdict;
use crate::outbox::schedule::firing;

impl TestBed {
    /// Sets the bed's time, and publishes nothing. Use it to begin on a certain date, or to skip time as an outage does.
    pub fn set_time(&self, now: envelope::Timestamp) {
        self.mesh.context().simulated_time.set(now.as_offset());
    }

    /// Lets `duration` pass without waiting, and returns the verdicts of the deliveries in that time.
    ///
    /// Scheduled events and cron runs are published in the order of their times. Every event that the service has published is
    /// delivered once to its own subscribers, so what those schedule falls due in the same call. A failed delivery is not retried.
    ///
    /// From the first call on, the bed's time moves only here. Delays and the times of these events follow it; `now()` in SQL
    /// does not.
    ///
    /// # Errors
    /// When the database fails, or the time would pass the year 9999.
    pub async fn advance(&self, duration: Duration) -> anyhow::Result<Vec<(&'static str, Verdict)>> {
        let clock = &self.mesh.context().simulated_time;
        let mut now = match clock.get() {
            Some(now) => now,
            None => sqlx::query_scalar!(r#"select now() as "now!""#).fetch_one(self.pool()).await?,
        };
        let end = duration.try_into().ok().and_then(|duration| now.checked_add(duration));
        let end = end.context("the test bed cannot advance past the year 9999")?;
        let mut verdicts = Vec::new();
        loop {
            clock.set(now);
            let pause_at = end;
            #[cfg(feature = "cron")]
            let pause_at = self.tick_crons(pause_at).await?;
            while let Some(message) = self.next_undelivered(now).await? {
                verdicts.extend(self.deliver_message(message, false).await);
            }
            let earliest = sqlx::query!(
                r#"select due_at, partition_key, event_ids[1] as "event_id!" from mesh.scheduled order by due_at, id limit 1"#
            );
            match earliest.fetch_optional(self.pool()).await? {
                Some(row) if row.due_at <= pause_at => {
                    firing::fire_now(self.pool(), &row.partition_key, row.event_id).await?;
                    now = now.max(row.due_at);
                }
                _ if now < end => now = pause_at,
                _ => return Ok(verdicts),
            }
        }
    }

    /// Publishes the cron runs that are due. Returns the time of the next, or `until` if that is earlier.
    #[cfg(feature = "cron")]
    async fn tick_crons(&self, mut until: OffsetDateTime) -> anyhow::Result<OffsetDateTime> {
        for cron in &self.crons {
            let next = loop {
                // The bed delivers one event at a time, so no run has to wait for a subscriber.
                let ticked = cron.tick(self.pool(), self.mesh.context(), &[]).await;
                if let Some(next) = ticked.map_err(|failure| anyhow::anyhow!("{failure}"))? {
                    break next;
                }
            };
            until = until.min(next);
        }
        Ok(until)
    }

    /// Takes the relay's place. The row stays for [`TestBed::published`], and its count of attempts marks it as delivered.
    async fn next_undelivered(&self, now: OffsetDateTime) -> anyhow::Result<Option<RawMessage>> {
        let take = sqlx::query_as!(
            OutboxRow,
            "update mesh.outbox set attempts = 1, occurred_at = $1
             where ctid = (select ctid from mesh.outbox where attempts = 0 order by seq limit 1)
             returning seq, subject, headers, payload, occurred_at, key_version",
            now
        );
        take.fetch_optional(self.pool()).await?.map(OutboxRow::into_message).transpose()
    }
}
