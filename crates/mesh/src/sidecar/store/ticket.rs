//! The argument of `mesh.claim`, `mesh.claim_all` and `mesh.claim_redo`, which a program gets as the attribute `delivery`.

use std::collections::BTreeMap;

use capture::StoredEvent;
use envelope::{Metadata, Timestamp, headers};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use uuid::Uuid;

use crate::base::patience;
use crate::base::telemetry::trace;
use crate::delivery::Execution;
use crate::delivery::registry::RemoteClaim;
use crate::handler::failure::Failure;
use crate::handler::tx::REQUEST_DIGEST;
use crate::sidecar::handler::saga::ClaimedStep;
use crate::store::postgres::SqlInbox;
use crate::store::postgres::dead_letter::Letter;

/// The ASCII characters that a header's value has percent-encoded.
const ENCODED_IN_HEADERS: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// It also holds what `mesh.publish` needs of the cause, so that SQL need not decode the event.
#[derive(Serialize)]
struct Ticket<'a> {
    service: &'a str,
    subscriber: &'a str,
    emitter: String,
    publishes: Vec<String>,
    timeout_ms: u128,
    server: &'a str,
    attempt: u32,
    /// Such a program may commit its claim apart from its work, so `mesh.claim` watches for that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    without_library: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    letter: Option<Letter>,
    id: Uuid,
    occurrence: Uuid,
    key: &'a str,
    content: i64,
    flow: Uuid,
    hops: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    inherited: BTreeMap<&'a str, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    step: Option<ClaimedStep>,
    /// The header `ce-gaveup` of its events, percent-encoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    gave_up: Option<String>,
    #[serde(flatten)]
    purpose: Option<&'a Purpose>,
}

/// The argument of `mesh.claim_redo`.
#[derive(Serialize)]
struct RequestTicket<'a> {
    service: &'a str,
    subscriber: &'a str,
    emitter: &'a str,
    server: &'a str,
    root: Uuid,
    flow: Uuid,
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    inherited: BTreeMap<&'a str, &'a str>,
    #[serde(flatten)]
    purpose: Purpose,
}

/// Why a library gets an event, other than for a single delivery or a redrive that has been looked up.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    /// It is in a list, whose transaction starts handlers for this many milliseconds, and leaves the other deliveries.
    Batch(u64),
    /// It has not been looked up. The claim checks its key and its pause, and that the database is this incarnation.
    #[serde(rename = "incarnation")]
    Unchecked(String),
    /// The run of a rebuild.
    Rebuild(i32),
    Rehearsal(()),
    /// The database has lost the delivery, which has to publish these events again.
    Redo {
        time: Option<Timestamp>,
        events: Vec<Expected>,
    },
}

#[derive(Serialize)]
pub(crate) struct Expected {
    id: Uuid,
    #[serde(rename = "type")]
    event_type: String,
    key: String,
    body: String,
}

impl Purpose {
    pub(super) fn redo(events: &[StoredEvent]) -> Self {
        let expected = |event: &StoredEvent| Expected {
            id: event.id(),
            event_type: event.metadata().event_type.to_string(),
            key: event.metadata().key.clone(),
            body: String::from_utf8_lossy(&event.raw().body).into_owned(),
        };
        Self::Redo { time: events.first().map(|it| it.metadata().time), events: events.iter().map(expected).collect() }
    }
}

/// `server` is the start time of the server that was found to agree with the stream.
pub(crate) fn encode(
    inbox: &SqlInbox,
    Execution { name, incoming, attempt, letter }: &Execution<Letter>,
    remote: &dyn RemoteClaim,
    server: &str,
    purpose: Option<&Purpose>,
) -> Result<String, Failure> {
    let metadata = incoming.metadata().map_err(Clone::clone)?;
    let subscriber = remote.subscriber();
    Ok(serde_json::to_string(&Ticket {
        service: inbox.context.name,
        subscriber: name,
        emitter: format!("{name}@{}", inbox.context.build),
        publishes: subscriber.publishes.iter().map(ToString::to_string).collect(),
        timeout_ms: patience::limit(subscriber.options.policy.timeout).as_millis(),
        server,
        attempt: *attempt,
        without_library: !subscriber.kind.is_of_library(),
        letter: *letter,
        id: metadata.id,
        occurrence: incoming.id(),
        key: incoming.key(),
        content: incoming.content().0,
        flow: metadata.correlation_id,
        hops: metadata.hops,
        traceparent: trace::current_context().or_else(|| metadata.trace.clone()).map(|trace| trace.traceparent),
        inherited: inherited(metadata),
        step: remote.step()?,
        gave_up: remote.gave_up().map(|error| utf8_percent_encode(error, ENCODED_IN_HEADERS).to_string()),
        purpose,
    })?)
}

/// The ticket for the lost request whose first event is `root`, and which has to publish `events` again.
pub(super) fn encode_request(
    inbox: &SqlInbox,
    root: &StoredEvent,
    events: &[StoredEvent],
    server: &str,
) -> serde_json::Result<String> {
    let metadata = root.metadata();
    serde_json::to_string(&RequestTicket {
        service: inbox.context.name,
        subscriber: root.emitter(),
        emitter: root.emitter(),
        server,
        root: root.occurrence(),
        flow: metadata.correlation_id,
        digest: metadata.extension(REQUEST_DIGEST),
        inherited: inherited(metadata),
        purpose: Purpose::redo(events),
    })
}

/// The headers that `mesh.inherited_headers` chooses from.
fn inherited(metadata: &Metadata) -> BTreeMap<&str, &str> {
    let headers = metadata.extensions.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    headers.filter(|(name, _)| name.starts_with("ce-ctx") || *name == headers::CE_DUETIME).collect()
}

/// The start time of the server.
pub(super) async fn started(inbox: &SqlInbox) -> sqlx::Result<String> {
    let select = sqlx::query_scalar!(r#"select extract(epoch from pg_postmaster_start_time())::text as "server!""#);
    select.fetch_one(&inbox.pool).await
}

/// The start time of the server, once that is known to agree with the stream.
pub(crate) async fn server(inbox: &SqlInbox) -> sqlx::Result<String> {
    let server = started(inbox).await?;
    // Connecting reveals a rollback of the database, so this check follows the query.
    inbox.require_verified().map(|()| server)
}
