//! The SQL for the `reservation` table, which holds each order's reservation state.

use std::collections::HashSet;

use sqlx::PgExecutor;
use sqlx::types::Json;
use uuid::Uuid;

use super::changed;
use crate::domain::{Demand, Held, Level, Reservation};

/// A row of `reservation`.
#[derive(Debug)]
struct ReservationRow {
    order_id: Uuid,
    state: String,
    reservation_id: Option<Uuid>,
    lines: Option<Json<Demand>>,
}

/// A row that is not a valid reservation.
#[derive(Debug, thiserror::Error)]
#[error("the reservation of order {order_id} has an impossible {column}")]
struct Inconsistent {
    order_id: Uuid,
    column: &'static str,
}

/// Reads an order's reservation and locks its row until the transaction ends.
///
/// # Errors
/// When the statement fails or the row is not a valid reservation.
pub async fn lock(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<Reservation>> {
    let row = sqlx::query_as!(
        ReservationRow,
        r#"
        select order_id, state, reservation_id, lines as "lines: Json<Demand>"
        from reservation
        where order_id = $1
        for update
        "#,
        order_id,
    )
    .fetch_optional(connection)
    .await?;
    row.map(ReservationRow::into_reservation).transpose()
}

/// Inserts the first state of an order's reservation.
///
/// # Errors
/// A unique violation when another event for the order was handled concurrently: retry from a fresh read. Also when the
/// statement fails.
pub async fn insert(connection: impl PgExecutor<'_>, order_id: Uuid, reservation: &Reservation) -> sqlx::Result<()> {
    let Columns { state, reservation_id, lines } = Columns::of(reservation);
    sqlx::query!(
        "insert into reservation (order_id, state, reservation_id, lines) values ($1, $2, $3, $4)",
        order_id,
        state,
        reservation_id,
        lines as _,
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Records the lines of the orders that have no reservation row yet, and returns their ids. This is the batch form of the
/// decision that [`on`](crate::domain::on) makes for a new order. Existing rows are unchanged.
///
/// # Errors
/// When the statement fails.
pub async fn note_new(connection: impl PgExecutor<'_>, orders: &[(Uuid, Demand)]) -> sqlx::Result<HashSet<Uuid>> {
    let (order_ids, demands): (Vec<Uuid>, Vec<Json<&Demand>>) =
        orders.iter().map(|(order_id, demand)| (*order_id, Json(demand))).unzip();
    // Rows are inserted in id order, so concurrent transactions may wait for each other but cannot deadlock.
    let noted = sqlx::query_scalar!(
        r#"
        insert into reservation (order_id, state, lines)
        select order_id, 'noted', lines
        from unnest($1::uuid[], $2::jsonb[]) as new (order_id, lines)
        order by order_id
        on conflict (order_id) do nothing
        returning order_id
        "#,
        &order_ids,
        &demands as _,
    )
    .fetch_all(connection)
    .await?;
    Ok(noted.into_iter().collect())
}

/// Moves an order that this transaction has locked from one state to the next.
///
/// # Errors
/// When the statement fails; [`sqlx::Error::RowNotFound`] when the order is not in the state `from`.
pub async fn advance(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    from: &Reservation,
    to: &Reservation,
) -> sqlx::Result<()> {
    advance_by_stock(connection, order_id, from, to, None).await
}

/// Like [`advance`], and also records the stock levels that the decision was based on. Only a capture reads them.
pub(crate) async fn advance_by_stock(
    connection: impl PgExecutor<'_>,
    order_id: Uuid,
    from: &Reservation,
    to: &Reservation,
    seen: Option<&[Level]>,
) -> sqlx::Result<()> {
    let Columns { state, reservation_id, lines } = Columns::of(to);
    let done = sqlx::query!(
        r#"
        update reservation
        set state = $3, reservation_id = coalesce($4, reservation_id), lines = coalesce($5, lines),
            stock_seen = coalesce($6, stock_seen), version = version + 1, updated_at = now()
        where order_id = $1 and state = $2
        "#,
        order_id,
        Columns::of(from).state,
        state,
        reservation_id,
        lines as _,
        seen.map(Json) as _,
    )
    .execute(connection)
    .await?;
    changed(done.rows_affected(), 1)
}

/// The stock levels that an order's reservation was decided on, if they were recorded.
pub(crate) async fn stock_seen(connection: impl PgExecutor<'_>, order_id: Uuid) -> sqlx::Result<Option<Vec<Level>>> {
    let seen = sqlx::query_scalar!(
        r#"select stock_seen as "seen: Json<Vec<Level>>" from reservation where order_id = $1"#,
        order_id
    );
    Ok(seen.fetch_optional(connection).await?.flatten().map(|Json(seen)| seen))
}

/// A reservation as columns.
struct Columns<'a> {
    state: &'static str,
    reservation_id: Option<Uuid>,
    lines: Option<Json<&'a Demand>>,
}

impl<'a> Columns<'a> {
    fn of(reservation: &'a Reservation) -> Self {
        let (state, reservation_id, lines) = match reservation {
            Reservation::Noted(demand) => ("noted", None, Some(demand)),
            Reservation::Paid => ("paid", None, None),
            Reservation::Reserved(Held { reservation_id, demand }) => ("reserved", Some(*reservation_id), Some(demand)),
            Reservation::Failed => ("failed", None, None),
            Reservation::Released => ("released", None, None),
            Reservation::Cancelled => ("cancelled", None, None),
            Reservation::CancelledPaid => ("cancelled_paid", None, None),
        };
        Self { state, reservation_id, lines: lines.map(Json) }
    }
}

impl ReservationRow {
    fn into_reservation(self) -> sqlx::Result<Reservation> {
        let wrong = |column| sqlx::Error::Decode(Box::new(Inconsistent { order_id: self.order_id, column }));
        let demand = self.lines.map(|Json(demand)| demand);
        match (self.state.as_str(), self.reservation_id) {
            ("noted", None) => demand.map(Reservation::Noted).ok_or_else(|| wrong("lines")),
            ("reserved", Some(reservation_id)) => {
                let demand = demand.ok_or_else(|| wrong("lines"))?;
                Ok(Reservation::Reserved(Held { reservation_id, demand }))
            }
            ("released", Some(_)) => Ok(Reservation::Released),
            ("paid", None) => Ok(Reservation::Paid),
            ("failed", None) => Ok(Reservation::Failed),
            ("cancelled", None) => Ok(Reservation::Cancelled),
            ("cancelled_paid", None) => Ok(Reservation::CancelledPaid),
            _ => Err(wrong("state")),
        }
    }
}

#[cfg(test)]
mod tests;
