//! The notifications of the gateway and the bank.

use billing::{CardVerified, TransferReceived};
use mesh::prelude::*;
use uuid::Uuid;

/// The customer has entered a card at the gateway.
pub(crate) struct NoteCard;

impl Operation for NoteCard {
    const NAME: &'static str = "note-card";
    const PUBLISHES: Publishes = publishes![CardVerified];
    const ONLY_PUBLISHES: bool = true;
    type Path = Uuid;
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, subscription_id: Uuid, _body: NoBody) -> Result<Reply, Problem> {
        tx.publish(&CardVerified { subscription_id })?;
        Ok(Reply::no_content())
    }
}

/// The customer has paid an invoice by bank transfer.
pub(crate) struct NoteTransfer;

impl Operation for NoteTransfer {
    const NAME: &'static str = "note-transfer";
    const PUBLISHES: Publishes = publishes![TransferReceived];
    const ONLY_PUBLISHES: bool = true;
    type Path = Uuid;
    type Body = NoBody;

    async fn execute(&self, tx: &mut Tx, invoice_id: Uuid, _body: NoBody) -> Result<Reply, Problem> {
        tx.publish(&TransferReceived { invoice_id })?;
        Ok(Reply::no_content())
    }
}
