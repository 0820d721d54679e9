//! Decides whether the stock covers a demand. Allocation is all or nothing.

use std::collections::BTreeMap;

use events::{FailureReason, Shortage, Sku};

use super::{Demand, Stock};

/// Why nothing can be reserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// `unknown_sku` when a SKU is not stocked at all, `out_of_stock` when there is too little.
    pub reason: FailureReason,
    /// Every line that could not be served, in SKU order.
    pub shortages: Vec<Shortage>,
}

/// Checks every line against `stock`, which holds the demanded SKUs that are known.
///
/// # Errors
/// A refusal that lists every shortage.
pub fn allocate(demand: &Demand, stock: &[Stock]) -> Result<(), Refusal> {
    let available: BTreeMap<&Sku, i64> = stock.iter().map(|stock| (&stock.sku, stock.available())).collect();
    let mut reason = FailureReason::OutOfStock;
    let mut shortages = Vec::new();
    for line in demand.lines() {
        let available = available.get(&line.sku).copied();
        if available.is_none() {
            reason = FailureReason::UnknownSku;
        }
        let missing = i64::from(line.quantity) - available.unwrap_or(0);
        if missing > 0 {
            // Available stock is never negative, so the missing quantity never exceeds the requested one.
            let missing = u32::try_from(missing).unwrap_or(line.quantity);
            shortages.push(Shortage { sku: line.sku.clone(), requested: line.quantity, missing });
        }
    }
    if shortages.is_empty() { Ok(()) } else { Err(Refusal { reason, shortages }) }
}

#[cfg(test)]
mod tests;
