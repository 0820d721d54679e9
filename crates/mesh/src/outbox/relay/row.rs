//! One outbox row as the relay publishes it.

use std::borrow::Cow;

use bytes::Bytes;
use envelope::{Timestamp, headers};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use time::OffsetDateTime;
use uuid::Uuid;

use crate::base::failpoints;
use crate::nats::{STREAM, batch};
use crate::outbox::StagedEvent;
use crate::outbox::handover::OutboxPosition;

/// A committed event that the relay has read.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) bucket_group: i16,
    pub(super) seq: i64,
    pub(super) event_id: Uuid,
    pub(super) subject: String,
    pub(super) key: String,
    pub(super) key_version: i64,
    pub(super) headers: String,
    pub(super) payload: Bytes,
    pub(super) occurred_at: OffsetDateTime,
    /// The number of publishes that the broker has refused.
    pub(super) attempts: i32,
    /// The event's stream sequence before the stream lost it, or 0 if that was another stream. `None` if it was never lost.
    pub(super) lost_sequence: Option<i64>,
    /// The lease epoch under which the row was read.
    pub(super) epoch: i64,
}

/// Why a row cannot be converted to a message. The error is permanent: the writer bypassed validation.
#[derive(Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error("the stored header list is not a JSON array of pairs")]
    HeaderList(#[from] serde_json::Error),
    #[error("the header `{name}` holds a value that NATS does not carry")]
    HeaderValue { name: String },
}

/// One stored header, read without copying it.
#[derive(Deserialize)]
struct Pair<'a>(#[serde(borrow)] Cow<'a, str>, #[serde(borrow)] Cow<'a, str>);

impl Row {
    /// Builds from a handed-over event the row that a claim under the lease of `epoch` would read.
    pub(super) fn handed(event: StagedEvent, position: OutboxPosition, epoch: i64) -> Self {
        let StagedEvent { bucket_group, event_id, subject, key, headers, payload, .. } = event;
        let OutboxPosition { seq, key_version, occurred_at } = position;
        Self {
            bucket_group,
            seq,
            event_id,
            subject,
            key,
            key_version,
            headers,
            payload: payload.into(),
            occurred_at,
            attempts: 0,
            lost_sequence: None,
            epoch,
        }
    }

    /// The headers on the wire: those stored, the three from columns, the id for the duplicate window, and the stream that
    /// must answer.
    ///
    /// Built with fallible conversions only: the client panics on a line break.
    pub(super) fn wire_headers(&self) -> Result<async_nats::HeaderMap, RowError> {
        let stored: Vec<Pair<'_>> = serde_json::from_str(&self.headers)?;
        let mut map = async_nats::HeaderMap::new();
        let mut set = |name: &str, value: &str| {
            let refused = || RowError::HeaderValue { name: name.to_owned() };
            let parsed: async_nats::HeaderValue = value.parse().map_err(|_| refused())?;
            let name: async_nats::HeaderName = name.parse().map_err(|_| refused())?;
            map.insert(name, parsed);
            Ok::<(), RowError>(())
        };
        for Pair(name, value) in &stored {
            set(name, value)?;
        }
        set(headers::CE_TIME, &Timestamp::from_offset(self.occurred_at).to_string())?;
        set(headers::CE_SEQUENCE, &format!("{:020}", self.key_version))?;
        set(headers::MESH_POSITION, &self.seq.to_string())?;
        set(headers::NATS_MSG_ID, &self.event_id.to_string())?;
        set(headers::NATS_EXPECTED_STREAM, STREAM)?;
        if let Some(Pair(_, parent)) = stored.iter().find(|Pair(name, _)| name == headers::CE_TRACEPARENT) {
            set(headers::TRACEPARENT, parent)?;
            if let Some(Pair(_, state)) = stored.iter().find(|Pair(name, _)| name == headers::CE_TRACESTATE) {
                // Only headers of CloudEvents are percent-encoded. Tracing never stops an event, so a refused value is left out.
                let _ = set(headers::TRACESTATE, &percent_decode_str(state).decode_utf8_lossy());
            }
        }
        Ok(map)
    }

    /// Bytes of payload and stored headers.
    pub(super) fn bytes(&self) -> usize {
        self.payload.len() + self.headers.len()
    }
}

impl batch::Message for Row {
    fn subject(&self) -> &str {
        &self.subject
    }

    fn headers(&self) -> Result<async_nats::HeaderMap, String> {
        self.wire_headers().map_err(|error| error.to_string())
    }

    fn payload(&self) -> Bytes {
        self.payload.clone()
    }

    fn hit_between() {
        failpoints::hit("relay.mid_batch");
    }

    fn hit_before_ack() {
        failpoints::hit("relay.after_publish_before_ack");
    }
}
