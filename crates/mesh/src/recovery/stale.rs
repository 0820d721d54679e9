//! Holds the keys whose state an erasure may have left stale.
//!
//! A flow is erased whole. If the database has published one of its events and does not know of the erasure, it may have lost
//! the flow's end, and nothing in the stream shows that any more.
//!
//! A key is held only if its deleted event is among the service's last 100,000, and was not at the start of the stream.

use std::sync::Arc;

use capture::StoredEvent;
use envelope::{RawMessage, Timestamp, headers};
use time::OffsetDateTime;

use super::hold::{self, Subject};
use super::redo::Redoer;
use super::{Recovery, RecoveryError, record};

const DETAIL: &str = "this event was deleted from the stream, probably by an erasure that the database has lost, so the rows \
                      of its key may be stale; check them, and repeat the erasure or discard this";

struct Sent {
    subject: String,
    headers: String,
    payload: Vec<u8>,
    key_version: i64,
    occurred_at: OffsetDateTime,
    stream_sequence: i64,
}

impl Recovery {
    /// Holds the keys on which the service has published one of the `deleted` sequences.
    pub(super) async fn hold_stale_keys(&self, redoer: &Redoer<'_>, deleted: &[u64]) -> Result<(), RecoveryError> {
        if deleted.is_empty() {
            return Ok(());
        }
        // The latest of the given events for each key. No index finds a sequence, and the service is not ready meanwhile, so only the
        // last 100,000 events are read.
        let select = sqlx::query_as!(
            Sent,
            r#"
            select distinct on (partition_key) subject, headers, payload, key_version, occurred_at, stream_sequence
            from (select * from mesh.outbox_sent order by sent_at desc limit 100000) recent
            where stream_sequence in (select unnest($1::bigint[])) and abs(extract(epoch from stream_created - $2)) < 0.001
            order by partition_key, key_version desc
            "#,
            &Vec::from_iter(deleted.iter().map(|at| at.cast_signed())),
            redoer.fence.stream_created
        );
        let sent = select.fetch_all(&self.pool).await?;
        for event in sent.into_iter().filter_map(Sent::into_event) {
            let database = redoer.database.clone();
            let context = Arc::clone(&self.context);
            let fence = Arc::clone(&redoer.fence);
            let holding = hold::with_detail(database, context, fence, vec![event], Subject::Events, DETAIL.to_owned());
            let held = tokio::spawn(self.context.links.bound(holding)).await;
            held.map_err(|error| RecoveryError::Outage(error.to_string()))??;
        }
        Ok(self.report(&record::load(&self.pool).await?).await?)
    }
}

impl Sent {
    /// The event with the two headers that the relay adds.
    fn into_event(self) -> Option<StoredEvent> {
        let time = Timestamp::from_offset(self.occurred_at);
        let mut lines: Vec<(String, String)> = serde_json::from_str(&self.headers).ok()?;
        lines.push((headers::CE_TIME.to_owned(), time.to_string()));
        lines.push((headers::CE_SEQUENCE.to_owned(), format!("{:020}", self.key_version)));
        let raw = RawMessage { subject: self.subject, headers: lines, body: self.payload };
        StoredEvent::new(raw, self.stream_sequence.unsigned_abs(), time).ok()
    }
}
