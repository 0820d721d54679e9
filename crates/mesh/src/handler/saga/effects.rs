//! The output of a pure step, which the runtime applies to the delivery's transaction.

use std::fmt;

use envelope::{Event, EventType, ids};
use futures_util::future::BoxFuture;
use uuid::Uuid;

use crate::handler::failure::Failure;
use crate::handler::tx::Tx;
use crate::outbox::schedule::Due;

/// Collects the events that a [saga](macro@crate::saga)'s step publishes, schedules and cancels. They are committed with the
/// new state, in this order. An event that [`Tx::publish`] refuses dead-letters the delivery, and the state stays as it was.
#[derive(Debug)]
pub struct Effects {
    pub(crate) list: Vec<Effect>,
    pub(super) compensation: Option<&'static str>,
    seed: Uuid,
}

#[derive(Debug)]
pub(crate) enum Effect {
    Publish(Box<dyn AnyEvent>),
    StartFlow(Box<dyn AnyEvent>),
    Schedule(Box<dyn AnyEvent>, Due),
    /// Cancels the scheduled events of a type and key.
    Cancel(EventType, String),
}

impl Effects {
    pub(crate) fn new(seed: Uuid) -> Self {
        Self { list: Vec::new(), compensation: None, seed }
    }

    /// Publishes an event, as [`Tx::publish`] does.
    pub fn publish(&mut self, event: impl Event) {
        self.list.push(Effect::Publish(Box::new(event)));
    }

    /// Publishes an event if `condition` holds.
    pub fn publish_if(&mut self, condition: bool, event: impl Event) {
        if condition {
            self.publish(event);
        }
    }

    /// Publishes each event, such as one for each part of a [`Join`](crate::Join).
    pub fn publish_all(&mut self, events: impl IntoIterator<Item: Event>) {
        events.into_iter().for_each(|event| self.publish(event));
    }

    /// Publishes an event as the first of a flow of its own, as [`Tx::start_flow`] does.
    pub fn start_flow(&mut self, event: impl Event) {
        self.list.push(Effect::StartFlow(Box::new(event)));
    }

    /// Publishes an event later, as [`Tx::schedule`] does. If it has the saga's key, a later step that ends the saga cancels it.
    pub fn schedule(&mut self, event: impl Event, due: impl Into<Due>) {
        self.list.push(Effect::Schedule(Box::new(event), due.into()));
    }

    /// Cancels the scheduled events of type `E` about `key`. One may be on its way already, so its step should check the state.
    pub fn cancel_scheduled<E: Event>(&mut self, key: impl fmt::Display) {
        self.list.push(Effect::Cancel(EventType::of::<E>(), key.to_string()));
    }

    /// Counts the step as a compensation (`refund`, `release`, `cancel`) in metrics.
    pub fn compensates(&mut self, action: &'static str) {
        self.compensation = Some(action);
    }

    /// Derives an id for something that the step creates. It is the same whenever the step runs again for the same event, and
    /// differs for every `label`.
    #[must_use]
    pub fn derive_id(&self, label: &str) -> Uuid {
        ids::derive_named(self.seed, "saga", label)
    }

    pub(super) fn apply<'a>(&'a self, tx: &'a mut Tx) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for effect in &self.list {
                match effect {
                    Effect::Publish(event) => event.publish_in(tx)?,
                    Effect::StartFlow(event) => event.start_flow_in(tx)?,
                    Effect::Schedule(event, due) => event.schedule_in(tx, *due).await?,
                    Effect::Cancel(event_type, key) => {
                        tx.cancel_of_type(event_type, key).await?;
                    }
                }
            }
            Ok(())
        })
    }
}

/// An event of any type, for lists that mix types. Every [`Event`] is one.
pub trait AnyEvent: Send + Sync {
    #[doc(hidden)]
    fn type_and_key(&self) -> (EventType, String);
    #[doc(hidden)]
    fn body(&self) -> anyhow::Result<Vec<u8>>;
    #[doc(hidden)]
    fn publish_in(&self, tx: &mut Tx) -> Result<(), Failure>;
    #[doc(hidden)]
    fn start_flow_in(&self, tx: &mut Tx) -> Result<(), Failure>;
    #[doc(hidden)]
    fn schedule_in<'a>(&'a self, tx: &'a mut Tx, due: Due) -> BoxFuture<'a, Result<(), Failure>>;
}

impl<E: Event> AnyEvent for E {
    fn type_and_key(&self) -> (EventType, String) {
        (EventType::of::<E>(), self.key())
    }

    fn body(&self) -> anyhow::Result<Vec<u8>> {
        Ok(envelope::encode(self)?)
    }

    fn publish_in(&self, tx: &mut Tx) -> Result<(), Failure> {
        Ok(tx.publish(self).map(drop)?)
    }

    fn start_flow_in(&self, tx: &mut Tx) -> Result<(), Failure> {
        Ok(tx.start_flow(self).map(drop)?)
    }

    fn schedule_in<'a>(&'a self, tx: &'a mut Tx, due: Due) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move { Ok(tx.schedule(self, due).await.map(drop)?) })
    }
}

impl fmt::Debug for dyn AnyEvent + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.type_and_key().0.name)
    }
}
