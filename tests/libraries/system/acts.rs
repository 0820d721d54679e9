//! An operator repairs the probe's orders with `meshctl flows`. A test of replays goes on with those flows.

use rig::json_in;
use serde_json::{Value, json};

use crate::suite::orders::{CANCELLED, COMPLETED, begin, finish, phone};
use crate::suite::probe::{Probe, Replica};

const SIGNED: &str = "--who ann --because INC-12 --yes";
const RECORDS: &str = "select count(*) from mesh.outbox_sent where event_type = 'probe.mesh_operator_acted.v1'";

/// Runs a subcommand of `flows`, and returns its JSON.
async fn flows(probe: &Probe, code: i32, line: &str) -> Value {
    json_in(&probe.project.expect(code, &format!("flows {line} --json")).await.out)
}

/// Each act's flow and outcome.
fn outcomes(report: &Value) -> Value {
    report["acts"].as_array().unwrap().iter().map(|act| json!([act["flow"], act["outcome"]])).collect()
}

async fn a_deadline_is_fired_once(probe: &Probe) {
    let previewed = flows(probe, 1, "fire OrderExpired fired missing --dry-run").await;
    assert_eq!(outcomes(&previewed), json!([["fired", "would_apply"], ["missing", "refused"]]));
    let unconfirmed = probe.project.expect(2, "flows fire OrderExpired fired --because INC-12").await;
    assert!(unconfirmed.err.contains("pass --yes"), "{unconfirmed:?}");
    assert_eq!(probe.value("select count(*) from mesh.scheduled where due_at > now()").await, "4");

    let fire =
        format!("fire OrderExpired fired {SIGNED} --operation-id {}", previewed["operation_id"].as_str().unwrap());
    assert_eq!(outcomes(&flows(probe, 0, &fire).await), json!([["fired", "applied"]]));
    probe.until_stored("fired", CANCELLED).await;
    assert_eq!(outcomes(&flows(probe, 0, &fire).await), json!([["fired", "already_applied"]]));
}

/// The correction reopens the part `a`, so that the order completes only when that is done again.
async fn a_state_is_corrected_as_it_was_shown(probe: &Probe, replica: &Replica) {
    let because = format!("--who ann --because called:{} --yes", phone("edited"));
    flows(probe, 0, &format!("unschedule OrderExpired edited {because}")).await;
    assert_eq!(probe.value("select count(*) from mesh.scheduled where partition_key = 'edited'").await, "0");

    let shown = probe.project.expect(0, "flows show edited").await.out;
    let command = shown.lines().find_map(|line| line.strip_prefix("  meshctl flows correct ")).unwrap();
    let correct = format!("correct {} {SIGNED}", command.split_once(" --set").unwrap().0);
    assert!(shown.contains("ann cancelled the scheduled OrderExpired") && !shown.contains(&phone("edited")), "{shown}");

    probe.project.expect(2, &format!("flows correct edited --set phone=1 {SIGNED}")).await;
    let mistyped = flows(probe, 1, &format!("{correct} --set parts=7")).await;
    assert_eq!(outcomes(&mistyped), json!([["edited", "refused"]]));
    let corrected = flows(probe, 0, &format!(r#"{correct} --set parts.waiting=["a","b"] --unset parts.done.0"#)).await;
    let parts = json!({ "status": "open", "waiting": ["a", "b"], "done": [], "refused": [] });
    assert_eq!(corrected["acts"][0]["correction"]["after"], json!({ "phone": "[masked]", "parts": parts }));
    assert_eq!(
        probe.value("select state ->> 'phone' from mesh.saga_state where key = 'edited'").await,
        phone("edited")
    );
    let stale = flows(probe, 1, &format!("{correct} --set parts.waiting=[]")).await;
    assert!(stale["acts"][0]["detail"].as_str().unwrap().contains("changed"), "{stale}");

    finish(replica, "edited", "b").await;
    finish(replica, "edited", "a").await;
    probe.until_stored("edited", &COMPLETED.replace("part_done part_done", "part_done part_done part_done")).await;
}

async fn an_offered_event_is_published_in_the_selected_flows(probe: &Probe) {
    let refused = probe.project.expect(2, &format!("flows publish OrderCancelled first {SIGNED}")).await;
    assert!(refused.err.contains("OrderCancelled needs the mark `offered`"), "{refused:?}");
    probe.until("select count(*) from mesh.outbox", 0).await;
    let published = flows(probe, 0, &format!("publish OrderExpired --state running {SIGNED}")).await;
    assert_eq!(outcomes(&published), json!([["first", "applied"], ["second", "applied"]]));
    assert_eq!(published["acts"][1]["data"], json!({ "id": "second" }));
    for id in ["first", "second"] {
        probe.until_stored(id, CANCELLED).await;
    }
    let act = &flows(probe, 0, "show first").await["acts"][0];
    assert_eq!([&act["who"], &act["what"], &act["because"]], ["ann", "published OrderExpired", "INC-12"]);
}

/// Ends the orders `fired`, `edited`, `first` and `second` by acts. The probe must have no other open flow.
pub(super) async fn repair_orders(probe: &Probe, replica: &Replica) {
    for id in ["fired", "edited", "first", "second"] {
        begin(probe, replica, id).await;
    }
    a_deadline_is_fired_once(probe).await;
    a_state_is_corrected_as_it_was_shown(probe, replica).await;
    an_offered_event_is_published_in_the_selected_flows(probe).await;
    probe.until(RECORDS, 5).await;
}

/// Continues after [`repair_orders`].
pub(super) async fn records_are_erased_with_their_flow(probe: &Probe) {
    let erase = format!("erase --value {} --skip mesh-observer --yes --json", phone("edited"));
    let erased = json_in(&probe.project.expect(0, &erase).await.out);
    assert_eq!(erased["found"]["EVT"], 7, "five events and two records: {erased}");
    assert_eq!(probe.value(RECORDS).await, "3");
}
