//! Shared test helpers.

#[path = "../../testing.rs"]
#[expect(dead_code, reason = "the other services use the rest")]
mod shared;

use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;
use uuid::Uuid;

use crate::domain::{Draft, DraftLine, Placement};
use crate::{Settings, service};
pub(crate) use shared::Caller;

/// A database with the tables of this service.
pub(crate) async fn database() -> TestDatabase {
    let prepare = |url: String| async move { sagamesh::testing::migrate(&service(Settings::default()), &url).await };
    sagamesh_testkit::database("orders", prepare).await.unwrap()
}

/// The service on its own database, without a broker.
pub(crate) async fn bed() -> (TestDatabase, TestBed) {
    let database = database().await;
    let bed = TestBed::new(service(Settings::default()), database.pool().clone());
    (database, bed)
}

/// One pot for 19.99 and three cups for 2.50 each.
pub(crate) fn placement(customer_id: Uuid) -> Placement {
    let line = |sku: &str, quantity, unit_price| DraftLine { sku: sku.to_owned(), quantity, unit_price };
    let lines = vec![line("pot", 1, 1999), line("cup", 3, 250)];
    Placement::check(&Draft { customer_id, currency: "EUR".to_owned(), lines }).unwrap()
}
