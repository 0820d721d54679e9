//! The SQL of this service. Functions take a connection, so that callers can run them inside a transaction.
//!
//! Locks are taken in one order everywhere: the reservation first, then the stock of its lines by SKU.

pub mod reservations;
pub mod stock;

/// Checks that a statement changed exactly `expected` rows.
fn changed(rows: u64, expected: usize) -> sqlx::Result<()> {
    if rows == expected as u64 { Ok(()) } else { Err(sqlx::Error::RowNotFound) }
}
