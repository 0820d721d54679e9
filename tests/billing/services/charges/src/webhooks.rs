//! The notifications of the gateway and the bank.

use billing::{CardVerified, TransferReceived};
use mesh::http::Path;
use mesh::prelude::*;
use uuid::Uuid;

/// The customer has entered a card at the gateway.
#[operation("note-card", publishes![CardVerified], only_publishes = true)]
pub(crate) async fn note_card(tx: &mut Tx, Path(subscription_id): Path<Uuid>) -> Result<Reply, Problem> {
    tx.publish(&CardVerified { subscription_id })?;
    Ok(Reply::no_content())
}

/// The customer has paid an invoice by bank transfer.
#[operation("note-transfer", publishes![TransferReceived], only_publishes = true)]
pub(crate) async fn note_transfer(tx: &mut Tx, Path(invoice_id): Path<Uuid>) -> Result<Reply, Problem> {
    tx.publish(&TransferReceived { invoice_id })?;
    Ok(Reply::no_content())
}
