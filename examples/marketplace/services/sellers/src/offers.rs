//! Accepts, refuses and releases parts.

use marketplace::{PartAccepted, PartOffered, PartRefused, PartReleased, PartWithdrawn};
use sagamesh::prelude::*;

#[subscriber("answer-offer", publishes![PartAccepted, PartRefused])]
pub(crate) async fn answer_offer(tx: &mut Tx, event: PartOffered) -> Result<Handled, Failure> {
    let PartOffered { part_id, order_id, share } = event;
    let reserve =
        "insert into reservation (part_id) select $1 where not exists (select from absence where seller = $2)";
    if sqlx::query(reserve).bind(part_id).bind(&share.seller).execute(&mut *tx).await?.rows_affected() == 1 {
        tx.publish(&PartAccepted::new(order_id, share))?;
    } else {
        tx.publish(&PartRefused::new(order_id, share))?;
    }
    Ok(Handled::Effect)
}

#[subscriber("release-part", publishes![PartReleased])]
pub(crate) async fn release_part(tx: &mut Tx, event: PartWithdrawn) -> Result<Handled, Failure> {
    tx.defer("delete from reservation where part_id = $1").bind(event.part_id).await?;
    tx.publish(&PartReleased::new(event.order_id, event.share))?;
    Ok(Handled::Compensated("release"))
}
