//! The bodies of major version 1, which are dual-published for consumers that have not upgraded.

use sagamesh_contracts::Older;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::FailureReason;
use crate::Sku;

/// Nothing is set aside for an order, and nothing will be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct InventoryFailed {
    /// The order that gets nothing.
    pub order_id: Uuid,
    /// Why. An open set: readers must expect codes that are added later.
    pub reason: FailureReason,
    /// What was missing, one entry per SKU; empty when the reason is not the stock.
    pub shortages: Vec<Shortage>,
}

/// A SKU of which there was less than the order asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Shortage {
    /// What is missing.
    pub sku: Sku,
    /// How many pieces the order asked for.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub requested: u32,
    /// How many pieces could have been set aside.
    #[schemars(range(min = 0, max = 4_294_967_295_u32))]
    pub available: u32,
}

impl Older for InventoryFailed {
    type Newer = super::InventoryFailed;
    const MAJOR: u16 = 1;
    const REVISION: u16 = 1;
}

impl From<&super::InventoryFailed> for InventoryFailed {
    fn from(failed: &super::InventoryFailed) -> Self {
        let shortages = failed.shortages.iter().map(Shortage::from).collect();
        Self { order_id: failed.order_id, reason: failed.reason.clone(), shortages }
    }
}

impl From<&super::Shortage> for Shortage {
    fn from(shortage: &super::Shortage) -> Self {
        let super::Shortage { sku, requested, missing } = shortage;
        Self { sku: sku.clone(), requested: *requested, available: requested.saturating_sub(*missing) }
    }
}

/// Upcasts a version 1 body: each shortage's `available` becomes `missing`.
///
/// # Errors
/// When `available` is at least `requested`: that is not a shortage, and `missing` cannot express it.
pub(super) fn upcast_failed(mut body: Value) -> Result<Value, String> {
    for shortage in body["shortages"].as_array_mut().into_iter().flatten() {
        let fields = shortage.as_object_mut().ok_or("a shortage is not an object")?;
        let requested = count(fields, "requested")?;
        let available = count(fields, "available")?;
        let missing = requested.checked_sub(available).filter(|missing| *missing > 0);
        let missing =
            missing.ok_or_else(|| format!("{available} available of {requested} requested is not a shortage"))?;
        fields.remove("available");
        fields.insert("missing".to_owned(), missing.into());
    }
    Ok(body)
}

fn count(shortage: &Map<String, Value>, field: &str) -> Result<u64, String> {
    let count = shortage.get(field).and_then(Value::as_u64);
    count.ok_or_else(|| format!("`{field}` of a shortage is not a non-negative integer"))
}
