//! The requests of customers.

use std::collections::HashSet;

use marketplace::{CancellationRequested, OrderPlaced, Share};
use sagamesh::http::Path;
use sagamesh::prelude::*;
use uuid::Uuid;

#[derive(Clone, serde::Deserialize)]
pub(crate) struct NewOrder {
    shares: Vec<Share>,
}

/// `POST /orders`.
#[operation("place-order", publishes![OrderPlaced], only_publishes = true)]
pub(crate) async fn place_order(tx: &mut Tx, NewOrder { shares }: NewOrder) -> Result<Reply, Problem> {
    check(&shares).map_err(Problem::bad_request)?;
    let order_id = tx.derive_id("order");
    tx.publish(&OrderPlaced { order_id, shares })?;
    Ok(Reply::accepted(&serde_json::json!({ "order_id": order_id })))
}

/// `POST /orders/{order_id}/cancel`. It has no effect once every seller is paid.
#[operation("cancel-order", publishes![CancellationRequested], only_publishes = true)]
pub(crate) async fn cancel_order(tx: &mut Tx, Path(order_id): Path<Uuid>) -> Result<Reply, Problem> {
    tx.publish(&CancellationRequested { order_id })?;
    Ok(Reply::no_content())
}

/// Refuses here what would later be a dead letter.
fn check(shares: &[Share]) -> Result<(), String> {
    if !(1..=sagamesh::JOIN_PARTS_MAX).contains(&shares.len()) {
        return Err(format!("an order has 1 to {} shares, not {}", sagamesh::JOIN_PARTS_MAX, shares.len()));
    }
    let mut sellers = HashSet::new();
    for (index, Share { seller, cents }) in shares.iter().enumerate() {
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if !(1..=24).contains(&seller.len()) || !seller.bytes().all(is_allowed) {
            return Err(format!("shares[{index}].seller needs 1 to 24 lower-case letters, digits and hyphens"));
        }
        if !sellers.insert(seller) {
            return Err(format!("shares[{index}].seller has a share already"));
        }
        if *cents == 0 {
            return Err(format!("shares[{index}].cents is 0"));
        }
    }
    Ok(())
}
