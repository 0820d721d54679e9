//! `meshctl explore` passes the marketplace, says what it reached, and finds the bugs of a faulty checkout with no check in SQL.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

const CHECKOUT: (&str, &str) = ("checkout", env!("CARGO_BIN_EXE_checkout"));
pub(crate) const SELLERS: (&str, &str) = ("sellers", env!("CARGO_BIN_EXE_sellers"));
const PAYOUTS: (&str, &str) = ("payouts", env!("CARGO_BIN_EXE_payouts"));
const FAULTY: (&str, &str) = ("checkout", env!("CARGO_BIN_EXE_faulty-checkout"));
const EXAMPLE: &str = env!("CARGO_MANIFEST_DIR");

/// Some of the marketplace's services, in a folder of their own. The events of the others come from the capture.
pub(crate) struct Project(TempDir);

impl Project {
    pub(crate) fn new(services: &[(&str, &str)], bug: &str) -> Self {
        let project = Self(testkit::scratch::dir("explore").unwrap());
        let (contracts, nats) = (format!("{EXAMPLE}/contracts"), format!("{EXAMPLE}/nats"));
        let mut text = format!("[project]\nname = \"marketplace\"\ncontracts = {contracts:?}\nnats = {nats:?}\n");
        for (name, program) in services {
            text += &format!("[services.{name}]\ncommand = [{program:?}]\nmigrate = [{program:?}, \"migrate\"]\n");
            text += &format!("port = 8090\nenv = {{ BUG = {bug:?} }}\n");
        }
        project.with("mesh.toml", &text)
    }

    pub(crate) fn with(self, file: &str, text: &str) -> Self {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
        self
    }

    /// Runs a command that must exit with `code`, and returns its output. `FLOWS` stands for the example's captures.
    pub(crate) fn expect(&self, code: i32, line: &str) -> String {
        let mut command = Command::new(Path::new(CHECKOUT.1).with_file_name("meshctl"));
        command.args(line.split(' ').map(|word| word.replace("FLOWS", &format!("{EXAMPLE}/flows"))));
        let output = command.current_dir(self.0.path()).output().unwrap();
        let [printed, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{line}\n{printed}{errors}");
        if code == 2 { errors } else { printed }
    }
}

/// It holds only if the delete that `release-part` defers is in the database at the end of each order.
const DEFERRED_WRITES_ARRIVE: &str = "
    select count(*) from reservation
    having count(*) <> (select count(*) filter (where name = 'sellers.part_accepted')
                             - count(*) filter (where name = 'sellers.part_released') from flow_event)";

/// The capture has no decline and no reversal.
#[test]
fn listed_results_reach_the_compensation_and_a_failing_call_names_what_stays_open() {
    // As Windows saves it.
    let listed = format!("\u{feff}{}", include_str!("../../explore.json").replace('\n', "\r\n"));
    let project = Project::new(&[CHECKOUT, SELLERS, PAYOUTS], "").with("explore.json", &listed);
    let project = project.with("checks/sellers/reserved.sql", DEFERRED_WRITES_ARRIVE);
    let report: Value =
        serde_json::from_str(&project.expect(0, "explore FLOWS/completed.jsonl --strict --json")).unwrap();
    assert_eq!(report["checks"], json!(["checks/sellers/reserved.sql"]));
    // Nobody cancels this order, and neither of its sellers refuses.
    assert_eq!(report["events_not_reached"], json!(["checkout.cancellation_requested", "sellers.part_refused"]));
    let unreached = ["checkout/order-on-cancellation-requested", "checkout/order-on-part-refused"];
    assert_eq!(report["subscribers_not_reached"], json!(unreached));

    let (flow, endings) = (&report["flows"][0], report["flows"][0]["endings"].as_array().unwrap());
    let names = Vec::from_iter(endings.iter().map(|it| it["ending"].as_str().unwrap()));
    assert_eq!(names, ["OrderCancelled", "OrderCancelled, while a call keeps failing", "OrderCompleted"]);
    assert_eq!(flow["orders"], endings.iter().map(|it| it["orders"].as_u64().unwrap()).sum::<u64>());
    let unanswered = "payouts owes PayoutSent or PayoutDeclined, because of PayoutRequested";
    assert_eq!(flow["left_open"]["payouts/pay-seller"], json!([unanswered]));
    let open = flow["left_open"]["payouts/reverse-payout"].to_string();
    assert!(open.contains("PayoutSent is not undone by PayoutReversed for ") && open.contains("/bob"), "{open}");
}

#[test]
fn a_call_without_a_result_cuts_the_search_short_until_another_capture_has_one() {
    let project = Project::new(&[PAYOUTS], "");
    let capture = fs::read_to_string(format!("{EXAMPLE}/flows/cancelled.jsonl")).unwrap();
    let project =
        project.with("unpaid.jsonl", &capture.replace(r#""mesh.subscriber":"pay-seller""#, r#""mesh.subscriber":"x""#));
    let printed = project.expect(1, "explore unpaid.jsonl --strict");
    let first = "NOT ALL: no capture and no explore.json has a result of the call of payouts/pay-seller\n";
    assert!(printed.starts_with(first), "{printed}");
    project.expect(0, "explore unpaid.jsonl FLOWS/completed.jsonl --strict");
}

#[test]
fn a_mistake_in_the_settings_is_refused_by_name() {
    for (settings, error) in [
        (r#"{"repeatable": ["PayoutSent"]}"#, r#"explore.json: `repeatable` names "PayoutSent""#),
        (r#"{"call": {}}"#, "explore.json: line 1"),
        (r#"{"calls": {"payouts/pay": [true]}}"#, r#"explore.json: `calls` names "payouts/pay""#),
        (r#"{"calls": {"payouts/pay-seller": ["no"]}}"#, r#"payouts/pay-seller cannot read the result "no""#),
    ] {
        let printed =
            Project::new(&[PAYOUTS], "").with("explore.json", settings).expect(2, "explore FLOWS/completed.jsonl");
        assert!(printed.contains(error), "{printed}");
    }
}

#[test]
fn a_seller_who_is_paid_twice_is_found_and_the_saved_order_replays() {
    let project = Project::new(&[FAULTY, PAYOUTS], "pays-twice");
    let printed = project.expect(1, "explore FLOWS/completed.jsonl");
    assert!(printed.contains("! PayoutSent occurs 2 times for the key "), "{printed}");
    assert!(printed.contains("its call returns true; publishes PayoutSent[…/ada]"), "{printed}");
    project.expect(0, "replay failed_order.jsonl");
}

#[test]
fn a_part_that_is_released_in_place_of_another_is_found() {
    let project = Project::new(&[FAULTY, SELLERS], "withdraws-the-first-twice");
    let printed = project.expect(1, "explore FLOWS/completed.jsonl");
    assert!(printed.contains("! PartReleased occurs 2 times for the key "), "{printed}");
    assert!(printed.contains("! PartAccepted is not undone by PartReleased for "), "{printed}");
}

#[test]
fn a_join_that_never_fires_is_found_whichever_way_the_capture_ends() {
    let project = Project::new(&[FAULTY, SELLERS, PAYOUTS], "never-accepts");
    let printed = project.expect(1, "explore FLOWS/completed.jsonl FLOWS/cancelled.jsonl");
    assert_eq!(
        printed.matches("! no order ends with OrderCompleted, as the captured flow did").count(),
        1,
        "{printed}"
    );
    assert_eq!(printed.matches("! it stalls here").count(), 2, "{printed}");
    assert!(printed.contains("! checkout owes OrderAccepted or OrderCancelled, because of PartAccepted"), "{printed}");
}
