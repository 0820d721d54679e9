//! Awards points to the customer when an order is paid.

use events::PaymentProcessed;
use sagamesh::prelude::*;

/// The reaction to [`PaymentProcessed`].
#[subscriber("award-points")]
pub async fn award_points(tx: &mut Tx, event: PaymentProcessed) -> Result<Handled, Failure> {
    let PaymentProcessed { order_id, customer_id, amount, .. } = event;
    let points = amount.minor / 10_i64.pow(u32::from(amount.scale));
    sqlx::query(
        "insert into award (order_id, customer_id, points) values ($1, $2, $3)
         on conflict (order_id) do update set customer_id = excluded.customer_id, points = excluded.points",
    )
    .bind(order_id)
    .bind(customer_id)
    .bind(points)
    .execute(&mut *tx)
    .await?;
    Ok(Handled::Effect)
}
