//! Validates and prices a new order.

use std::collections::HashSet;

use events::{Currency, Money, MoneyError, OrderLine, Sku};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

/// The maximum number of lines. Even with the longest SKUs, `OrderCreated` stays below the event size limit.
pub const LINES_MAX: usize = 200;
/// The maximum quantity of one line.
pub const QUANTITY_MAX: u32 = 1_000_000;

/// An order as a customer sends it, before validation.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewOrder)]
pub struct Draft {
    /// The customer who is charged.
    pub customer_id: Uuid,
    /// ISO 4217 code of every price.
    #[schema(pattern = "^[A-Z]{3}$")]
    pub currency: String,
    /// One line per SKU. The total must be above zero.
    #[schema(min_items = 1, max_items = 200)]
    pub lines: Vec<DraftLine>,
}

/// One line of a new order.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewLine)]
pub struct DraftLine {
    /// Stock keeping unit.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")]
    pub sku: String,
    /// The number of units.
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub quantity: i64,
    /// The price of one unit, in minor units.
    #[schema(minimum = 0, maximum = 9_007_199_254_740_991_i64)]
    pub unit_price: i64,
}

/// A validation error in one field of a [`Draft`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field, e.g. `lines[2].quantity`.
    pub field: String,
    /// The rule that the field violates.
    pub detail: String,
}

/// A validated order, ready to be placed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The customer to charge.
    pub customer_id: Uuid,
    /// The sum of quantity times unit price; above zero.
    pub total: Money,
    /// The ordered items, one line per SKU.
    pub lines: Vec<OrderLine>,
}

/// Why the total of an order cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TotalError {
    /// Nothing is ordered.
    #[error("an order without lines")]
    NoLines,
    /// Mixed currencies, or beyond the range of an amount.
    #[error(transparent)]
    Amount(#[from] MoneyError),
}

impl Placement {
    /// Checks a draft and prices it.
    ///
    /// # Errors
    /// Every violation, field by field.
    pub fn check(draft: &Draft) -> Result<Self, Vec<Violation>> {
        let mut violations = Vec::new();
        if draft.customer_id.is_nil() {
            violations.push(violation("customer_id", "must not be the nil UUID"));
        }
        if draft.lines.is_empty() || draft.lines.len() > LINES_MAX {
            violations.push(violation("lines", format!("must have 1 to {LINES_MAX} entries")));
        }
        let currency = Currency::parse(&draft.currency)
            .map_err(|error| violations.push(violation("currency", error.to_string())))
            .ok();
        let lines = check_lines(&draft.lines, currency, &mut violations);
        if !violations.is_empty() {
            return Err(violations);
        }
        let total = checked_total(&lines).map_err(|wrong| vec![wrong])?;
        Ok(Self { customer_id: draft.customer_id, total, lines })
    }
}

/// Returns the valid lines. Without a currency no line can be priced, but the other fields are still checked.
fn check_lines(lines: &[DraftLine], currency: Option<Currency>, violations: &mut Vec<Violation>) -> Vec<OrderLine> {
    let mut seen = HashSet::new();
    let mut checked = Vec::with_capacity(lines.len().min(LINES_MAX));
    for (index, line) in lines.iter().enumerate().take(LINES_MAX) {
        let mut refuse =
            |field: &str, detail: String| violations.push(violation(format!("lines[{index}].{field}"), detail));
        let sku = Sku::parse(&line.sku).map_err(|error| refuse("sku", error.to_string())).ok();
        if !seen.insert(line.sku.as_str()) {
            refuse("sku", "is in an earlier line as well".to_owned());
        }
        let quantity = u32::try_from(line.quantity).ok().filter(|quantity| (1..=QUANTITY_MAX).contains(quantity));
        if quantity.is_none() {
            refuse("quantity", format!("must be 1 to {QUANTITY_MAX}"));
        }
        let unit_price = currency.and_then(|currency| Money::new(line.unit_price, currency).ok());
        if line.unit_price < 0 || (currency.is_some() && unit_price.is_none()) {
            refuse("unit_price", format!("must be 0 to {} minor units", envelope::INTEGER_MAX));
        }
        if let (Some(sku), Some(quantity), Some(unit_price)) = (sku, quantity, unit_price) {
            checked.push(OrderLine { sku, quantity, unit_price });
        }
    }
    checked
}

/// A single item may be free, but a whole order may not: there would be nothing to charge.
fn checked_total(lines: &[OrderLine]) -> Result<Money, Violation> {
    match total(lines) {
        Ok(total) if total.minor > 0 => Ok(total),
        _ => Err(violation("lines", format!("must add up to 1 to {} minor units", envelope::INTEGER_MAX))),
    }
}

/// The sum of quantity times unit price.
///
/// # Errors
/// When there are no lines, they are priced in several currencies, or the sum is beyond the range of an amount.
pub fn total(lines: &[OrderLine]) -> Result<Money, TotalError> {
    let price = |line: &OrderLine| line.unit_price.checked_mul(line.quantity);
    let (first, rest) = lines.split_first().ok_or(TotalError::NoLines)?;
    rest.iter().try_fold(price(first)?, |sum, line| Ok(sum.checked_add(price(line)?)?))
}

fn violation(field: impl Into<String>, detail: impl Into<String>) -> Violation {
    Violation { field: field.into(), detail: detail.into() }
}

#[cfg(test)]
mod tests;
