//! The probe's saga `order`, a join of two parts with a deadline.

use rig::execute;
use serde_json::json;

use super::probe::{Probe, Replica};

pub(crate) const COMPLETED: &str = "| order_placed part_done part_done order_completed";
pub(crate) const CANCELLED: &str = "| order_placed part_done order_expired order_cancelled part_undone";

pub(crate) fn phone(id: &str) -> String {
    format!("0170-5550-{id}")
}

/// Places an order with a deadline of ten minutes, and finishes its part `a`.
pub(crate) async fn begin(probe: &Probe, replica: &Replica, id: &str) {
    replica.expect(202, "/orders", &[], json!({ "id": id, "phone": phone(id), "wait_ms": 600_000 })).await;
    finish(replica, id, "a").await;
    probe
        .until(&format!("select state::jsonb #> '{{parts,done}}' from mesh.saga_state where key = '{id}'"), r#"["a"]"#)
        .await;
    let due =
        format!("select due_at - now() between '8 min' and '10 min' from mesh.scheduled where partition_key = '{id}'");
    assert_eq!(probe.value(&due).await, "true");
}

pub(crate) async fn finish(replica: &Replica, id: &str, part: &str) {
    replica.expect(202, &format!("/orders/{id}/parts"), &[], json!({ "part": part })).await;
}

pub(crate) async fn expire(probe: &Probe, id: &str) {
    execute(&probe.pool, &format!("update mesh.scheduled set due_at = now() where partition_key = '{id}'")).await;
    probe.until_stored(id, CANCELLED).await;
}

pub(crate) async fn a_join_completes(probe: &Probe, replica: &Replica) {
    begin(probe, replica, "whole").await;
    finish(replica, "whole", "b").await;
    probe.until_stored("whole", COMPLETED).await;
    assert_eq!(probe.value("select count(*) from mesh.scheduled").await, "0", "the end cancels the deadline");
}
