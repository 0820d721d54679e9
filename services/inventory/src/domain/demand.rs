//! The quantities that one order requests from the stock.

use std::collections::BTreeMap;

use events::{OrderLine, Sku, StockLine};
use serde::{Deserialize, Serialize};

/// The lines of one order: one per SKU, sorted by SKU. Stock rows are always locked in this order, so that two orders cannot
/// deadlock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Demand(Vec<Line>);

/// A quantity of one SKU.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The SKU.
    pub sku: Sku,
    /// The number of units; above zero.
    pub quantity: u32,
}

/// Why the lines of an order are not a valid demand.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DemandError {
    /// The order has no lines.
    #[error("an order without lines")]
    Empty,
    /// A line has a quantity of zero.
    #[error("a line of zero pieces of {0}")]
    NoPieces(Sku),
    /// The total quantity of a SKU overflows `u32`.
    #[error("more than 4294967295 pieces of {0}")]
    TooMany(Sku),
}

impl Demand {
    /// The demand of an order. Lines with the same SKU are summed.
    ///
    /// # Errors
    /// When there are no lines, or a quantity is zero or too large.
    pub fn of(lines: &[OrderLine]) -> Result<Self, DemandError> {
        let mut sums: BTreeMap<&Sku, u32> = BTreeMap::new();
        for OrderLine { sku, quantity, .. } in lines {
            if *quantity == 0 {
                return Err(DemandError::NoPieces(sku.clone()));
            }
            let sum = sums.entry(sku).or_default();
            *sum = sum.checked_add(*quantity).ok_or_else(|| DemandError::TooMany(sku.clone()))?;
        }
        if sums.is_empty() {
            return Err(DemandError::Empty);
        }
        Ok(Self(sums.into_iter().map(|(sku, quantity)| Line { sku: sku.clone(), quantity }).collect()))
    }

    /// The lines, in SKU order.
    #[must_use]
    pub fn lines(&self) -> &[Line] {
        &self.0
    }

    /// The lines in the form that events carry.
    #[must_use]
    pub fn to_stock_lines(&self) -> Vec<StockLine> {
        self.0.iter().map(|line| StockLine { sku: line.sku.clone(), quantity: line.quantity }).collect()
    }
}

#[cfg(test)]
mod tests;
