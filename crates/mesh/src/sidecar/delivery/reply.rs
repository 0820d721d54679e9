//! Turns the events of a program's reply into what the runtime stores and publishes.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use envelope::{EventType, FlowContext, Metadata};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::handler::failure::{Failure, OrReject};
use crate::handler::tx::untyped::{UntypedEvent, UntypedVersion};
use crate::sidecar::handler::effects::is_plain;
use crate::sidecar::handler::{RepliedEvent, ReplyEvent};

/// The start of the attributes that hold context values.
const CONTEXT_PREFIX: &str = "ctx";

/// The attributes that the runtime sets itself. SDKs require the first four, and a program may copy the others from the request.
const DERIVED: [&str; 12] = [
    "specversion",
    "id",
    "source",
    "time",
    "datacontenttype",
    "correlationid",
    "causationid",
    "sequence",
    "traceparent",
    "tracestate",
    "attempt",
    "delivery",
];

/// An event in the stored result of a call.
#[derive(Serialize, Deserialize)]
pub(super) struct StoredEvent {
    #[serde(rename = "type")]
    event_type: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dataschema: Option<String>,
    data: Box<RawValue>,
    /// The values that it adds to the context of its cause.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    context: BTreeMap<String, String>,
}

/// The names of the attributes that are neither published nor replaced by the runtime's own.
pub(super) fn unpublished(event: &ReplyEvent) -> impl Iterator<Item = &String> {
    event.extensions.keys().filter(|name| !name.starts_with(CONTEXT_PREFIX) && !DERIVED.contains(&name.as_str()))
}

impl From<ReplyEvent> for StoredEvent {
    fn from(ReplyEvent { event, extensions }: ReplyEvent) -> Self {
        let RepliedEvent { event_type, subject, dataschema, data } = event;
        let of_context = |(name, value): (String, _)| Some((name.strip_prefix(CONTEXT_PREFIX)?.to_owned(), value));
        Self { event_type, subject, dataschema, data, context: extensions.into_iter().filter_map(of_context).collect() }
    }
}

/// The events to publish because of `cause`, each with its context. One that is invalid rejects them all.
pub(super) fn validated(
    events: &[StoredEvent],
    cause: &Metadata,
    publishes: &[EventType],
) -> Result<Vec<(UntypedEvent, FlowContext)>, Failure> {
    let valid = |event: &StoredEvent| anyhow::Ok((event.untyped(cause, publishes)?, event.flow_context(cause)?));
    let numbered = |(index, event)| valid(event).with_context(|| format!("event {index} of the reply"));
    (1_usize..).zip(events).map(numbered).collect::<anyhow::Result<_>>().or_reject()
}

impl StoredEvent {
    fn untyped(&self, cause: &Metadata, publishes: &[EventType]) -> anyhow::Result<UntypedEvent> {
        let Self { event_type: name, subject, dataschema, data, .. } = self;
        let declared = publishes.iter().find(|declared| declared.to_string() == *name);
        let event_type = declared.with_context(|| format!("`{name:.80}` is not in the subscriber's `publishes`"))?;
        let key = subject.as_ref().unwrap_or(&cause.key).clone();
        ensure!(
            is_plain(&key),
            "the key, `partitionkey` or else `subject`, must be 1 to 128 visible ASCII characters without % and \""
        );
        let prefix = format!("urn:mesh:schema:{}:{}:", event_type.qualified_name(), event_type.major);
        let revision = dataschema.as_ref().map_or(Some(1), |id| id.strip_prefix(&prefix)?.parse().ok());
        let revision = revision.with_context(|| format!("`dataschema` must be {prefix}<revision>"))?;
        let version = UntypedVersion { event_type: event_type.clone(), revision, body: envelope::encode_body(data)? };
        Ok(UntypedEvent::new(version, key))
    }

    fn flow_context(&self, cause: &Metadata) -> anyhow::Result<FlowContext> {
        let mut carrier = cause.clone();
        let header = |(name, value): (&String, &String)| (format!("ce-{CONTEXT_PREFIX}{name}"), value.clone());
        carrier.extensions.extend(self.context.iter().map(header));
        let context = FlowContext::of(&carrier);
        // `FlowContext::of` passes over what it cannot read.
        for (name, value) in &self.context {
            ensure!(
                context.iter().any(|known| known == (name.as_str(), value.as_str())),
                "`{CONTEXT_PREFIX}{name:.40}` needs a value, and 1 to 17 lower-case letters and digits after `{CONTEXT_PREFIX}`"
            );
        }
        context.check()?;
        Ok(context)
    }
}
