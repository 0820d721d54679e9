//! Records the rows that a delivery finds, for the tables that the service captures as found.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::SqlInbox;
use crate::delivery::Incoming;
use crate::delivery::registry::Prepared;
use crate::handler::failure::Failure;
use crate::handler::subscriber::Handled;
use crate::handler::tx::{FoundRows, Tx};

/// A handler between the two statements that record its rows.
struct Recorded {
    handler: Box<dyn Prepared>,
    name: &'static str,
    incoming: Arc<Incoming>,
}

impl Prepared for Recorded {
    fn run<'a>(self: Box<Self>, tx: &'a mut Tx) -> BoxFuture<'a, Result<Handled, Failure>> {
        Box::pin(async move {
            let Self { handler, name, incoming } = *self;
            let found = tx.find_rows(body(&incoming)).await?;
            let handled = handler.run(tx).await?;
            tx.record_rows(incoming.id(), name, found).await?;
            Ok(handled)
        })
    }
}

impl SqlInbox {
    /// Makes the handler of the subscriber `name` record its rows, if the service records any.
    pub(super) fn recording(
        &self,
        handler: Box<dyn Prepared>,
        name: &'static str,
        incoming: &Arc<Incoming>,
    ) -> Box<dyn Prepared> {
        match self.context.recorded_tables.get() {
            Some(_) => Box::new(Recorded { handler, name, incoming: Arc::clone(incoming) }),
            None => handler,
        }
    }

    pub(super) fn selects_recorded_rows(&self, incoming: &Incoming) -> bool {
        self.context.recorded_tables.get().is_some_and(|tables| tables.may_be_selected_by(body(incoming)))
    }
}

/// Reads the rows outside the handler's transaction. An outage is left for the delivery itself to meet.
pub(super) async fn read(inbox: &SqlInbox, incoming: &Incoming) -> Option<FoundRows> {
    let tables = inbox.context.recorded_tables.get().filter(|_| inbox.selects_recorded_rows(incoming))?;
    inbox.ask(FoundRows::read(&inbox.pool, tables, body(incoming))).await.ok()?
}

/// A body that cannot be sent as text selects nothing.
fn body(incoming: &Incoming) -> &str {
    std::str::from_utf8(&incoming.raw().body).ok().filter(|text| !text.contains('\0')).unwrap_or("null")
}
