//! The SQL for the `payment` table, which holds each order's payment state.

mod row;

use events::Money;
use serde::{Deserialize, Serialize};
use sqlx::PgExecutor;
use sqlx::types::Json;
use uuid::Uuid;

use crate::domain::{Bill, Charge, Payment};
use row::PaymentRow;

/// Reads an order's payment and locks its row until the transaction ends.
///
/// # Errors
/// When the statement fails or the row is not a valid payment.
pub async fn lock(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<Payment>> {
    let row = sqlx::query_as!(
        PaymentRow,
        r#"
        select order_id, state, customer_id, payment_id, amount, currency, scale
        from payment
        where order_id = $1
        for update
        "#,
        order_id,
    )
    .fetch_optional(connection)
    .await?;
    row.map(PaymentRow::into_payment).transpose()
}

/// The account's state when the charge was decided. Only a capture reads it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct AccountSeen {
    /// None for a customer without an account.
    pub(crate) balance: Option<Money>,
}

/// Records a charge, or a decline if `charge` is `None`, with the account state that the decision was based on.
pub(crate) async fn insert_decided(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    charge: Option<&Charge>,
    seen: Option<AccountSeen>,
) -> sqlx::Result<()> {
    let bill: Option<&Bill> = charge.map(|charge| &charge.bill);
    sqlx::query!(
        r#"
        insert into payment (order_id, state, customer_id, payment_id, amount, currency, scale, account_seen)
        values ($1, $2, $3, $4, $5, $6, $7, $8)
        "#,
        order_id,
        if charge.is_some() { "charged" } else { "declined" },
        bill.map(|bill| bill.customer_id),
        charge.map(|charge| charge.payment_id),
        bill.map(|bill| bill.amount.minor),
        bill.map(|bill| bill.amount.currency.as_str()),
        bill.map(|bill| i16::from(bill.amount.scale)),
        seen.map(Json) as _,
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// The account state that an order's payment was decided on, if it was recorded.
pub(crate) async fn account_seen(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<AccountSeen>> {
    let seen = sqlx::query_scalar!(
        r#"select account_seen as "seen: Json<AccountSeen>" from payment where order_id = $1"#,
        order_id
    );
    Ok(seen.fetch_optional(connection).await?.flatten().map(|Json(seen)| seen))
}

/// Inserts a tombstone for an order that has no payment row yet.
///
/// # Errors
/// A unique violation when a concurrent transaction recorded a payment for the order: retry from a fresh read. Also when the
/// statement fails.
pub async fn insert_blocked(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<()> {
    sqlx::query!("insert into payment (order_id, state) values ($1, 'blocked')", order_id).execute(connection).await?;
    Ok(())
}

/// Records that the charge of a blocked order was requested and declined.
///
/// # Errors
/// When the statement fails; [`sqlx::Error::RowNotFound`] when the order is not blocked.
pub async fn decline_blocked(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<()> {
    let done = sqlx::query!(
        r#"
        update payment
        set state = 'declined', version = version + 1, updated_at = now()
        where order_id = $1 and state = 'blocked'
        "#,
        order_id,
    )
    .execute(connection)
    .await?;
    changed_one(done.rows_affected())
}

/// Records the refund of the charge `payment_id`.
///
/// # Errors
/// When the statement fails; [`sqlx::Error::RowNotFound`] when the order has no such unrefunded charge.
pub async fn refund(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    payment_id: Uuid,
    refund_id: Uuid,
) -> sqlx::Result<()> {
    let done = sqlx::query!(
        r#"
        update payment
        set state = 'refunded', refund_id = $3, version = version + 1, updated_at = now()
        where order_id = $1 and payment_id = $2 and state = 'charged'
        "#,
        order_id,
        payment_id,
        refund_id,
    )
    .execute(connection)
    .await?;
    changed_one(done.rows_affected())
}

fn changed_one(rows: u64) -> sqlx::Result<()> {
    if rows == 1 { Ok(()) } else { Err(sqlx::Error::RowNotFound) }
}

#[cfg(test)]
mod tests;
