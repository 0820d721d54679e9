//! Starts a flow from another, and continues one from a request.

use envelope::{Event, Metadata, headers};
use uuid::Uuid;

use super::Tx;
use super::origin::{Origin, flow_of};
use crate::outbox::PublishError;
use crate::outbox::joining::KeyRole;

impl Tx {
    /// Publishes an event as the first of a flow of its own, which has the event's key. The tools show which flow started it.
    ///
    /// The event has the id, the cause, the context and the count of hops that [`Tx::publish`] would give it, so flows that start
    /// each other without end are a loop too. Its descendants belong to the new flow, and so do later requests about its key.
    ///
    /// # Examples
    /// ```
    /// use sagamesh::{Failure, Tx};
    /// # #[derive(serde::Serialize, serde::Deserialize)]
    /// # struct SeatHeld { order: String }
    /// # impl envelope::Event for SeatHeld {
    /// #     const DOMAIN: &'static str = "seats"; const NAME: &'static str = "seat_held";
    /// #     const MAJOR: u16 = 1; const REVISION: u16 = 1;
    /// #     fn key(&self) -> String { self.order.clone() }
    /// # }
    ///
    /// /// Gives the seat of a cancelled order to the next one on the waiting list.
    /// fn pass_seat_on(tx: &mut Tx, next_order: String) -> Result<(), Failure> {
    ///     tx.start_flow(&SeatHeld { order: next_order })?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// As [`Tx::publish`], and when the key is the nil UUID.
    pub fn start_flow<E: Event>(&mut self, event: &E) -> Result<Uuid, PublishError> {
        let mut newest = Self::metadata::<E>(&self.context, event.key(), &self.next_lineage(None))?;
        move_to_own_flow(&mut newest, &self.origin)?;
        let joining = self.origin.starting(KeyRole::of::<E>());
        self.publish_as(event, newest, &joining)
    }

    /// Puts this request's events into the flow that began with `key`, or has that id. A webhook needs this if its event has
    /// another key than the flow that it answers. The events get that flow's context.
    ///
    /// If the service knows several flows with this key, and no field of the event shows which is meant, the commit fails. Put the
    /// kind before the key then, as in `order 1`.
    ///
    /// # Errors
    /// When the transaction handles an event, has published or scheduled one already, or `key` is the nil UUID.
    pub fn continue_flow_of(&mut self, key: &str) -> Result<(), PublishError> {
        let has_published = self.has_published();
        match &mut self.origin {
            Origin::Root { continued, .. } if !has_published => {
                flow_of(key)?;
                *continued = Some(key.to_owned());
                Ok(())
            }
            _ => Err(PublishError::HasFlow),
        }
    }
}

/// Makes an event the first of its key's flow, and names the flow that it comes from.
pub(super) fn move_to_own_flow(event: &mut Metadata, origin: &Origin) -> Result<(), PublishError> {
    event.correlation_id = flow_of(&event.key)?;
    if let Some(starter) = origin.flow().filter(|starter| *starter != event.correlation_id) {
        event.extensions.push((headers::CE_STARTEDBY.to_owned(), starter.to_string()));
    }
    Ok(())
}
