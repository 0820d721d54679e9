//! Shared test helpers.

#[path = "../../testing.rs"]
mod shared;

use events::{Currency, Money};
use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;

use crate::service;
pub(crate) use shared::{Caller, impatient, violation};

/// A database with the tables of this service.
pub(crate) async fn database() -> TestDatabase {
    let prepare = |url: String| async move { sagamesh::testing::migrate(&service(), &url).await };
    sagamesh_testkit::database("payments", prepare).await.unwrap()
}

/// The service on its own database, without a broker.
pub(crate) async fn bed() -> (TestDatabase, TestBed) {
    TestBed::start(service()).await.unwrap()
}

pub(crate) fn euros(minor: i64) -> Money {
    Money::new(minor, Currency::parse("EUR").unwrap()).unwrap()
}
