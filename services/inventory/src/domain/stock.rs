//! The stock of one SKU.

use events::Sku;
use serde::{Deserialize, Serialize};

/// The maximum number of units on hand.
pub const ON_HAND_MAX: i64 = 1_000_000_000;

/// The stock level of one SKU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stock {
    /// The SKU.
    pub sku: Sku,
    /// The units in the warehouse, including reserved ones.
    pub on_hand: i64,
    /// The units that are reserved for orders; 0 to `on_hand`.
    pub reserved: i64,
    /// Number of changes, the first count included.
    pub version: i64,
}

/// The stock of one SKU at the time when a reservation was decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Level {
    pub(crate) sku: Sku,
    pub(crate) on_hand: i64,
    pub(crate) reserved: i64,
}

/// Why a count or a restock is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum StockRefused {
    /// A count below zero or above the bound.
    #[error("must be 0 to {ON_HAND_MAX}")]
    Count,
    /// A restock of less than one unit, or one that would bring the stock above the bound.
    #[error("must be at least 1, and the stock at most {ON_HAND_MAX} afterwards")]
    Quantity,
    /// A count below the number of reserved units.
    #[error("{reserved} pieces are reserved, so at least as many must be on hand")]
    BelowReserved {
        /// The number of reserved units.
        reserved: i64,
    },
}

impl Stock {
    /// The units that can still be reserved.
    #[must_use]
    pub fn available(&self) -> i64 {
        self.on_hand - self.reserved
    }

    /// The stock after a count.
    ///
    /// # Errors
    /// Why the count is refused.
    pub fn counted(&self, on_hand: i64) -> Result<Self, StockRefused> {
        if !(0..=ON_HAND_MAX).contains(&on_hand) {
            return Err(StockRefused::Count);
        }
        if on_hand < self.reserved {
            return Err(StockRefused::BelowReserved { reserved: self.reserved });
        }
        Ok(Self { on_hand, version: self.version + 1, ..self.clone() })
    }

    /// The stock after a delivery of `quantity` units.
    ///
    /// # Errors
    /// Why the restock is refused.
    pub fn restocked(&self, quantity: i64) -> Result<Self, StockRefused> {
        let room = ON_HAND_MAX - self.on_hand;
        if !(1..=room).contains(&quantity) {
            return Err(StockRefused::Quantity);
        }
        Ok(Self { on_hand: self.on_hand + quantity, version: self.version + 1, ..self.clone() })
    }

    /// The empty stock of a SKU that has never been counted.
    #[must_use]
    pub fn unknown(sku: Sku) -> Self {
        Self { sku, on_hand: 0, reserved: 0, version: 0 }
    }
}

#[cfg(test)]
mod tests;
