//! Shared test helpers.

#[path = "../../testing.rs"]
mod shared;

use events::Sku;
use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;

use crate::domain::Demand;
use crate::service;
pub(crate) use shared::{Caller, impatient, violation};

/// A database with the tables of this service.
pub(crate) async fn database() -> TestDatabase {
    let prepare = |url: String| async move { sagamesh::testing::migrate(&service(), &url).await };
    sagamesh_testkit::database("inventory", prepare).await.unwrap()
}

/// The service on its own database, without a broker.
pub(crate) async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

pub(crate) fn sku(text: &str) -> Sku {
    Sku::parse(text).unwrap()
}

/// A demand for lines that are given in SKU order.
pub(crate) fn demand(lines: &[(&str, u32)]) -> Demand {
    let line = |(sku, quantity): &(&str, u32)| serde_json::json!({ "sku": sku, "quantity": quantity });
    serde_json::from_value(lines.iter().map(line).collect()).unwrap()
}
