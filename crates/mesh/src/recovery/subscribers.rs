//! The subscribers whose deliveries a recovery looks for: those of this build, and those that only the consumer declares.

use std::collections::{BTreeMap, BTreeSet};

use envelope::RawMessage;
use ordering::recovery::{Handler, Missed, Standing};
use protocol::nats::{DeclaredSubscriber, KeyOrder};

use crate::delivery::{ErasedSubscriber, Incoming, Registry};
use crate::handler::kind::HandlerKind;
use crate::handler::saga::outline::SagaOutline;
use crate::nats::stream::{Stream, StreamError};

pub(super) struct Subscribers<'a> {
    /// It has a stand-in for each declared subscriber that this build lacks.
    pub(super) registry: Registry,
    pub(super) key_order: KeyOrder,
    /// The declarations of those stand-ins.
    absent: BTreeMap<String, DeclaredSubscriber>,
    sagas: &'a [SagaOutline],
}

impl<'a> Subscribers<'a> {
    /// Adds the consumer's declarations to the subscribers of this build. An external program's subscribers are its own.
    pub(super) async fn read(stream: &Stream, own: &Registry, sagas: &'a [SagaOutline]) -> Result<Self, StreamError> {
        let consumer = if stream.is_consumed_externally() { None } else { stream.consumer().await? };
        let config = consumer.and_then(|consumer| consumer.config.as_object().cloned()).unwrap_or_default();
        let mut absent = DeclaredSubscriber::all(&config);
        absent.retain(|name, _| own.named(name).is_none());
        Ok(Self { registry: own.with_absent(&absent), key_order: KeyOrder::of(&config), absent, sagas })
    }

    /// The subject filters of all their events, in every major version.
    pub(super) fn filters(&self) -> BTreeSet<String> {
        self.registry.iter().map(|it| format!("evt.{}.*.*", it.event_type().qualified_name())).collect()
    }

    /// The names of those that are steps of sagas.
    pub(super) fn steps(&self) -> Vec<&'static str> {
        self.sagas.iter().flat_map(SagaOutline::subscribers).collect()
    }

    /// The saga and the key of the state that a message concerns, if the subscriber is a step and can read the message.
    pub(super) fn state_of(&self, subscriber: &str, raw: &RawMessage) -> Option<(&'static str, String)> {
        self.sagas.iter().find_map(|saga| {
            let step = saga.steps.iter().find(|step| step.subscriber == subscriber)?;
            Some((saga.name, (step.key)(raw)?))
        })
    }

    /// The deliveries of a message to the subscribers for which `standing` has an answer.
    pub(super) fn deliveries(&self, message: &Incoming, standing: impl Fn(&str) -> Option<Standing>) -> Vec<Missed> {
        let subscribed = message.subject_type().map(|read| self.registry.subscribed(&read)).unwrap_or_default();
        let deliveries = subscribed.iter().enumerate().filter_map(|(turn, subscriber)| {
            let name = subscriber.name();
            let since = self.absent.get(name).and_then(|declared| declared.since).unwrap_or_default();
            let standing = standing(name).filter(|_| message.stream_sequence() >= since)?;
            Some(Missed {
                turn,
                open_call: (subscriber.kind().calls_outside() && standing == Standing::Open).then(|| message.id()),
                keeps_key_order: subscriber.kind() != HandlerKind::Absent && self.key_order.includes(name),
                handler: self.handler(&**subscriber, message),
                ..delivery(message, name, standing)
            })
        });
        deliveries.collect()
    }

    fn handler(&self, subscriber: &dyn ErasedSubscriber, message: &Incoming) -> Handler {
        if subscriber.kind() == HandlerKind::Absent {
            return Handler::Absent;
        }
        self.state_of(subscriber.name(), message.raw()).map_or(Handler::Plain, |(saga, key)| Handler::Step {
            // An ordering key has no space.
            state: format!("{saga} {key}"),
            is_pure: matches!(
                subscriber.kind(),
                HandlerKind::Batch | HandlerKind::LibraryStep { has_transaction: false, .. }
            ),
        })
    }
}

/// The delivery of a message to a subscriber of which only the name is known.
pub(super) fn delivery(message: &Incoming, subscriber: &'static str, standing: Standing) -> Missed {
    let metadata = message.metadata().ok();
    Missed {
        sequence: message.stream_sequence(),
        subscriber,
        turn: 0,
        id: metadata.map(|metadata| metadata.id),
        flow: metadata.map(|metadata| metadata.correlation_id),
        key: message.key().to_owned(),
        open_call: None,
        keeps_key_order: false,
        handler: Handler::Plain,
        standing,
    }
}
