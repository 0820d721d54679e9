//! Revokes an order's points when its payment is refunded. If the refund arrives first, the points never count.

use events::RefundIssued;
use sagamesh::prelude::*;

/// The reaction to [`RefundIssued`].
#[subscriber("take-back-points")]
pub async fn take_back_points(tx: &mut Tx, event: RefundIssued) -> Result<Handled, Failure> {
    sqlx::query(
        "insert into award (order_id, taken_back) values ($1, true)
         on conflict (order_id) do update set taken_back = true",
    )
    .bind(event.order_id)
    .execute(&mut *tx)
    .await?;
    Ok(Handled::Compensated("take_back"))
}
