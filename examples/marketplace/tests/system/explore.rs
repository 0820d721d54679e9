//! `meshctl explore` passes the marketplace, says what it reached, and finds the bugs of a faulty checkout with no check in SQL.

use std::os::unix::fs::symlink;

use rig::Project;
use serde_json::json;

const CHECKOUT: (&str, &str) = ("checkout", env!("CARGO_BIN_EXE_checkout"));
pub(crate) const SELLERS: (&str, &str) = ("sellers", env!("CARGO_BIN_EXE_sellers"));
const PAYOUTS: (&str, &str) = ("payouts", env!("CARGO_BIN_EXE_payouts"));
const FAULTY: (&str, &str) = ("checkout", env!("CARGO_BIN_EXE_faulty-checkout"));
const EXAMPLE: &str = env!("CARGO_MANIFEST_DIR");

/// Some of the marketplace's services, in a folder of their own, with a link to its captures. The events of the other services come
/// from a capture.
pub(crate) fn project_of(services: &[(&str, &str)], bug: &str) -> Project {
    let contracts = format!("{EXAMPLE}/contracts");
    let nats = format!("{EXAMPLE}/nats");
    let mut text = format!("[project]\nname = \"marketplace\"\ncontracts = {contracts:?}\nnats = {nats:?}\n");
    for (name, program) in services {
        text += &format!("[services.{name}]\ncommand = [{program:?}]\nmigrate = [{program:?}, \"migrate\"]\n");
        text += &format!("port = 8090\nenv = {{ BUG = {bug:?} }}\n");
    }
    let project = Project::new("marketplace");
    project.write("mesh.toml", &text);
    // Checks that need the other services are skipped.
    project.write("explore.json", r#"{"thorough": false}"#);
    symlink(format!("{EXAMPLE}/flows"), project.root.join("captured")).unwrap();
    project
}

/// It holds only if the delete that `release-part` defers is in the database at the end of each order.
const DEFERRED_WRITES_ARRIVE: &str = "
    select count(*) from reservation
    having count(*) <> (select count(*) filter (where name = 'sellers.part_accepted')
                             - count(*) filter (where name = 'sellers.part_released') from flow_event)";

/// The capture has no decline and no reversal.
#[tokio::test]
async fn listed_results_reach_the_compensation_and_a_failing_call_names_what_stays_open() {
    // As Windows saves it.
    let listed = format!("\u{feff}{}", include_str!("../../explore.json").replace('\n', "\r\n"));
    let project = project_of(&[CHECKOUT, SELLERS, PAYOUTS], "");
    project.write("explore.json", &listed);
    project.write("checks/sellers/reserved.sql", DEFERRED_WRITES_ARRIVE);
    let report = project.json(0, "explore captured/completed.jsonl --strict").await;
    assert_eq!(report["checks"], json!(["checks/sellers/reserved.sql"]));
    // Nobody cancels this order, and neither of its sellers refuses.
    assert_eq!(report["events_not_reached"], json!(["checkout.cancellation_requested", "sellers.part_refused"]));
    let unreached = ["checkout/order-on-cancellation-requested", "checkout/order-on-part-refused"];
    assert_eq!(report["subscribers_not_reached"], json!(unreached));

    let flow = &report["flows"][0];
    let endings = report["flows"][0]["endings"].as_array().unwrap();
    let names = Vec::from_iter(endings.iter().map(|it| it["ending"].as_str().unwrap()));
    assert_eq!(names, ["OrderCancelled", "OrderCancelled, while a call keeps failing", "OrderCompleted"]);
    assert_eq!(flow["orders"], endings.iter().map(|it| it["orders"].as_u64().unwrap()).sum::<u64>());
    let unanswered = "payouts owes PayoutSent or PayoutDeclined, because of PayoutRequested";
    assert_eq!(flow["left_open"]["payouts/pay-seller"], json!([unanswered]));
    let open = flow["left_open"]["payouts/reverse-payout"].to_string();
    assert!(open.contains("PayoutSent is not undone by PayoutReversed for ") && open.contains("/bob"), "{open}");
}

#[tokio::test]
async fn a_call_without_a_result_cuts_the_search_short_until_another_capture_has_one() {
    let project = project_of(&[PAYOUTS], "");
    let capture = project.read("captured/cancelled.jsonl");
    project.write("unpaid.jsonl", &capture.replace(r#""mesh.subscriber":"pay-seller""#, r#""mesh.subscriber":"x""#));
    let printed = project.expect(1, "explore unpaid.jsonl --strict").await.out;
    let first = "NOT ALL: no capture and no explore.json has a result of the call of payouts/pay-seller\n";
    assert!(printed.starts_with(first), "{printed}");
    project.expect(0, "explore unpaid.jsonl captured/completed.jsonl --strict").await;
}

#[tokio::test]
async fn a_mistake_in_the_settings_is_refused_by_name() {
    for (settings, error) in [
        (r#"{"repeatable": ["PayoutSent"]}"#, r#"explore.json: `repeatable` names "PayoutSent""#),
        (r#"{"call": {}}"#, "explore.json: line 1"),
        (r#"{"calls": {"payouts/pay": [true]}}"#, r#"explore.json: `calls` names "payouts/pay""#),
        (r#"{"calls": {"payouts/pay-seller": ["no"]}}"#, r#"payouts/pay-seller cannot read the result "no""#),
    ] {
        let project = project_of(&[PAYOUTS], "");
        project.write("explore.json", settings);
        let printed = project.expect(2, "explore captured/completed.jsonl").await.err;
        assert!(printed.contains(error), "{printed}");
    }
}

#[tokio::test]
async fn a_seller_who_is_paid_twice_is_found_and_the_saved_order_replays() {
    let project = project_of(&[FAULTY, PAYOUTS], "pays-twice");
    let printed = project.expect(1, "explore captured/completed.jsonl").await.out;
    assert!(printed.contains("! PayoutSent occurs 2 times for the key "), "{printed}");
    assert!(printed.contains("its call returns true; publishes PayoutSent[…/ada]"), "{printed}");
    project.expect(0, "replay failed_order.jsonl").await;
}

#[tokio::test]
async fn a_part_that_is_released_in_place_of_another_is_found() {
    let project = project_of(&[FAULTY, SELLERS], "withdraws-the-first-twice");
    let printed = project.expect(1, "explore captured/completed.jsonl").await.out;
    assert!(printed.contains("! PartReleased occurs 2 times for the key "), "{printed}");
    assert!(printed.contains("! PartAccepted is not undone by PartReleased for "), "{printed}");
}

#[tokio::test]
async fn a_join_that_never_fires_is_found_whichever_way_the_capture_ends() {
    let project = project_of(&[FAULTY, SELLERS, PAYOUTS], "never-accepts");
    let printed = project.expect(1, "explore captured/completed.jsonl captured/cancelled.jsonl").await.out;
    assert_eq!(
        printed.matches("! no interleaving ends with OrderCompleted, as the captured flow did").count(),
        1,
        "{printed}"
    );
    assert_eq!(printed.matches("! it stalls here").count(), 2, "{printed}");
    assert!(printed.contains("! checkout owes OrderAccepted or OrderCancelled, because of PartAccepted"), "{printed}");
}
