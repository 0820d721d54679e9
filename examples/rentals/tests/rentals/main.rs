//! Runs the example as processes on real servers, against a mock payment gateway.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

mod charges;
mod gateway;
mod project;

use rig::{PATIENCE, http};
use sagamesh_testkit::wait;
use serde_json::json;
use sqlx::PgPool;
use uuid::Uuid;

/// The client of the application `bookings`.
struct Bookings(String);

impl Bookings {
    async fn book(&self, booking_id: Uuid, cents: u32) {
        let request = http::client().post(format!("{}/bookings", self.0));
        let response = request.json(&json!({ "booking_id": booking_id, "cents": cents })).send().await.unwrap();
        assert_eq!(response.status(), 201);
    }

    /// Cancels a booking. Returns false if it was no longer pending.
    async fn cancel(&self, booking_id: Uuid) -> bool {
        let response = http::client().post(format!("{}/bookings/{booking_id}/cancel", self.0)).send().await.unwrap();
        assert!([204, 409].contains(&response.status().as_u16()), "{response:?}");
        response.status() == 204
    }
}

async fn count(pool: &PgPool, sql: &str) -> i64 {
    sqlx::query_scalar(sqlx::AssertSqlSafe(sql.to_owned())).fetch_one(pool).await.unwrap()
}

async fn until_count(pool: &PgPool, sql: &str, expected: i64) {
    let reached = wait::until(sql, PATIENCE, || async {
        let found = count(pool, sql).await;
        if found == expected { Ok(()) } else { Err(format!("{found} instead of {expected}")) }
    });
    reached.await.unwrap();
}

#[test]
fn every_line_that_the_mesh_adds_to_the_application_is_marked() {
    let code = include_str!("../../bookings/main.rs").lines().filter(|line| !line.trim_start().starts_with("//"));
    let own: Vec<&str> = code.filter(|line| !line.ends_with("// +")).collect();
    assert!(own.iter().all(|line| !["mesh", "events", "rentals"].iter().any(|word| line.contains(word))), "{own:#?}");
}
