//! Takes a service's events from its outbox, for tools that run a step more than once. The stream cannot be rewound, and would take
//! the events of a second run for duplicates.

use capture::StoredEvent;
use envelope::{RawMessage, Timestamp, headers};
use time::OffsetDateTime;

/// From now on, committed events go to the table `mesh.diverted`.
pub const DIVERT: &str = "
    create table mesh.diverted (like mesh.outbox);
    create function mesh.divert() returns trigger language plpgsql security definer
        as 'begin insert into mesh.diverted select new.*; return null; end';
    create trigger divert before insert on mesh.outbox for each row execute function mesh.divert()";

/// The columns of the outbox that make an event.
#[derive(Debug, sqlx::FromRow)]
pub struct OutboxRow {
    subject: String,
    headers: String,
    payload: Vec<u8>,
    occurred_at: OffsetDateTime,
    key_version: i64,
}

impl OutboxRow {
    /// The event as the stream would have stored it at `sequence`.
    pub fn into_event(self, sequence: u64) -> anyhow::Result<StoredEvent> {
        let time = Timestamp::from_offset(self.occurred_at);
        let mut all: Vec<_> = serde_json::from_str(&self.headers)?;
        all.push((headers::CE_TIME.to_owned(), time.to_string()));
        all.push((headers::CE_SEQUENCE.to_owned(), format!("{:020}", self.key_version)));
        Ok(StoredEvent::new(RawMessage { subject: self.subject, headers: all, body: self.payload }, sequence, time)?)
    }
}
