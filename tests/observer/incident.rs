//! Runs the browser tests in which operators handle an incident in the shop, behind nginx.
#![expect(clippy::unwrap_used, reason = "a step of a test that fails is a failed test")]

#[expect(dead_code, reason = "`system_observer` uses the rest")]
mod fixtures;

use rig::Dev;
use rig::browser::{Browser, Entry};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::{Event, project};

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");

#[tokio::test]
async fn operators_handle_an_incident_in_a_browser_behind_a_proxy() {
    let dev = Dev::start(&project(), "dev").await;
    dev.until_logged("\nobserver ", 1).await;
    let browser = Browser { project: "shop", dev: &dev };
    let order_id = Uuid::from_u128(0x0d).to_string();
    let created = Entry {
        event_type: "orders.order_created.v1",
        body: Event::created(&order_id, 0).body,
        key_field: "order_id",
        spoiled_field: "lines",
        reader: "payments",
    };
    // Only payments reads it, and publishes nothing for an order that it has not charged.
    let failed = Entry {
        event_type: "inventory.inventory_failed.v2",
        body: json!({ "order_id": order_id, "reason": "out_of_stock", "shortages": [] }),
        spoiled_field: "shortages",
        ..created
    };
    let mut seeded = browser.seed(&created).await;
    seeded["many"] = browser.seed_many(&failed, 216).await.into();
    browser.test_with_nginx(&["incident.spec"], &seeded).await;
}
