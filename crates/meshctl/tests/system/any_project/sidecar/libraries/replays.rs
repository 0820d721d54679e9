//! Replays and explores flows of the probe, on its right code and with the two bugs that `PROBE_BUG` switches on.

use serde_json::json;

use super::{DRIZZLE, SQLALCHEMY};
use crate::any_project::sidecar::suite::orders;
use crate::any_project::sidecar::suite::probe::Probe;

/// Captures a flow once all its events are in the stream, and checks that the unchanged code repeats it and ends well in every order.
async fn capture(probe: &Probe, key: &str) {
    probe.until("select count(*) from mesh.outbox", 0).await;
    probe.project.expect(0, &format!("capture {key} --output flow.jsonl")).await;
    let replayed = probe.project.expect(0, "replay flow.jsonl").await.out;
    assert!(replayed.contains("flow.jsonl: the same"), "{replayed}");
    let explored = probe.project.expect(0, "explore flow.jsonl").await.out;
    assert!(explored.contains("which is all; failed: 0;") && !explored.contains("left out"), "{explored}");
    probe.project.replace("mesh.toml", "PROBE_ADAPTER", r#"PROBE_BUG = "1", PROBE_ADAPTER"#);
}

/// The subscriber rejects a hold without the request's row, so the replay has run the request.
#[tokio::test]
async fn a_request_with_a_row_and_a_deadline_replays_and_explore_finds_a_bug_in_the_deadline() {
    let probe = Probe::new(SQLALCHEMY, &[]).await;
    let replica = probe.start().await;
    replica.expect(202, "/holds", &[], json!({ "id": "seat" })).await;
    probe.until_stored("seat", "confirmed hold | seat_held hold_confirmed").await;
    assert_eq!(probe.value("select count(*) from mesh.scheduled").await, "0");
    // With the setting of a new project, the deadline cannot overtake the hold.
    probe.project.replace("nats/consumers/probe.json", "across_subscribers", "within_subscriber");
    capture(&probe, "seat").await;

    // The bug confirms a hold that has expired, which the captured order does not show.
    let explored = probe.project.expect(1, "explore flow.jsonl").await.out;
    let position = |text| explored.find(text).unwrap_or_else(|| panic!("no `{text}` in {explored}"));
    assert!(position("publishes HoldReleased") < position("publishes HoldConfirmed"), "{explored}");
}

#[tokio::test]
async fn a_saga_replays_and_a_change_in_its_step_shows() {
    let probe = Probe::new(DRIZZLE, &[]).await;
    let replica = probe.start().await;
    orders::begin(&probe, &replica, "late").await;
    orders::expire(&probe, "late").await;
    capture(&probe, "late").await;

    // The bug forgets to undo a part.
    let replayed = probe.project.expect(1, "replay flow.jsonl").await.out;
    assert!(replayed.contains("probe.part_undone.v1"), "{replayed}");
    let explored = probe.project.expect(1, "explore flow.jsonl").await.out;
    assert!(explored.contains("probe owes PartUndone"), "{explored}");
}
