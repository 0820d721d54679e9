//! The HTTP representation of stock.

use events::Sku;
use serde::Serialize;
use utoipa::ToSchema;

use crate::domain::Stock;

/// The stock of one SKU.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Stock)]
pub(super) struct StockView<'a> {
    /// Stock keeping unit.
    #[schema(value_type = String, pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")]
    pub(super) sku: &'a Sku,
    /// The units in the warehouse, including reserved ones.
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    on_hand: i64,
    /// The units that are reserved for orders.
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    reserved: i64,
    /// `on_hand` minus `reserved`.
    #[schema(minimum = 0, maximum = 1_000_000_000)]
    available: i64,
    /// Starts at 1 and grows with every change.
    #[schema(minimum = 1)]
    version: i64,
}

impl<'a> From<&'a Stock> for StockView<'a> {
    fn from(stock: &'a Stock) -> Self {
        Self {
            sku: &stock.sku,
            on_hand: stock.on_hand,
            reserved: stock.reserved,
            available: stock.available(),
            version: stock.version,
        }
    }
}
