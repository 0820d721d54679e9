//! Small flows for the tests. Event number `n` has the id `n` and the stream sequence `n`.

use envelope::{Metadata, RawMessage, Subject, Timestamp};
use uuid::Uuid;

use crate::{Delivery, Ending, StoredEvent};

pub(crate) const FLOW: Uuid = Uuid::from_u128(0xf10);

pub(crate) fn id(number: u64) -> Uuid {
    Uuid::from_u128(number.into())
}

pub(crate) fn time() -> Timestamp {
    Timestamp::from_rfc3339("2026-01-31T09:30:00.000Z").unwrap()
}

pub(crate) fn event(number: u64, name: &str, emitter: &str, cause: Option<u64>, body: &str) -> StoredEvent {
    about(&FLOW.to_string(), number, name, emitter, cause, body.as_bytes())
}

pub(crate) fn about(key: &str, number: u64, name: &str, by: &str, cause: Option<u64>, body: &[u8]) -> StoredEvent {
    let event_type: envelope::EventType = format!("{name}.v1").parse().unwrap();
    let subject = Subject::new(&event_type, key).unwrap().as_str().to_owned();
    let metadata = Metadata {
        id: id(number),
        source: format!("urn:mesh:{}", event_type.domain),
        emitter: format!("{}/{by}@1", event_type.domain),
        event_type,
        time: time(),
        key: key.to_owned(),
        revision: 1,
        correlation_id: FLOW,
        causation_id: cause.map(id),
        sequence: 0,
        hops: u16::from(cause.is_some()),
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    };
    let raw = RawMessage { subject, headers: metadata.to_headers().unwrap(), body: body.to_vec() };
    StoredEvent::new(raw, number, time()).unwrap()
}

pub(crate) fn delivery(service: &str, subscriber: &str, event: u64, ending: Ending) -> Delivery {
    let service = service.to_owned();
    let subscriber = subscriber.to_owned();
    Delivery { service, subscriber, event: id(event), ending, reason: None, error: None }
}
