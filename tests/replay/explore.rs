//! `explore` runs every interleaving of the shop's flows, and finds the bugs that only some interleavings show.

use std::collections::BTreeSet;
use std::fs;

use rig::{Project, checkout, each};
use serde_json::{Value, json};

use crate::project::{self, finds, flow};

/// The file in which `explore` saves the first failure.
const SAVED: &str = "failed_order.jsonl";
const LEDGER_CHECK: &str = "checks/payments/ledger_matches_events.sql";

/// The events that orders, payments and inventory have each consumed.
type Histories = [Vec<&'static str>; 3];

/// `due` is the step in which the order's deadline falls due.
const CONSUMED: [&[&str]; 3] = [
    &["due", "overdue", "reserved", "declined", "refunded"],
    &["created", "failed", "cancelled"],
    &["created", "paid", "cancelled"],
];

#[derive(Clone, Copy)]
struct Order {
    can_be_paid: bool,
    is_in_stock: bool,
}

impl Order {
    /// The event that a service publishes at the end of its history, by the tables in services/*/src/service.md.
    fn published(self, service: usize, history: &[&str]) -> Option<&'static str> {
        Some(match (service, history) {
            (0, ["due"]) => "overdue",
            (0, ["reserved"] | ["due", "reserved"]) => "confirmed",
            (0, [_] | ["due", _]) => "cancelled",
            (1, ["created"]) if self.can_be_paid => "paid",
            (1, [.., "created"]) => "declined",
            (1, ["created", _]) if self.can_be_paid => "refunded",
            (2, ["created", "paid"] | ["paid", "created"]) if self.is_in_stock => "reserved",
            (2, [_, _, "cancelled"]) if self.is_in_stock => "released",
            (2, [_, .., "paid"] | ["paid", .., "created"]) => "failed",
            _ => return None,
        })
    }

    /// Walks every interleaving, with no reduction, and collects how each ends.
    fn enumerate(self, histories: &Histories, events: &[&'static str], ends: &mut BTreeSet<Histories>) {
        let mut has_ended = true;
        for (service, history) in histories.iter().enumerate() {
            for event in events.iter().filter(|event| CONSUMED[service].contains(event) && !history.contains(event)) {
                // The end of an order cancels its deadline.
                if *event != "due" || history.is_empty() {
                    let mut next = histories.clone();
                    next[service].push(event);
                    let published = self.published(service, &next[service]);
                    self.enumerate(&next, &[events, published.as_slice()].concat(), ends);
                    has_ended = false;
                }
            }
        }
        if has_ended {
            ends.insert(histories.clone());
        }
    }

    fn interleavings(self) -> usize {
        let mut ends = BTreeSet::new();
        self.enumerate(&Histories::default(), &["created", "due"], &mut ends);
        ends.len()
    }
}

fn with_check(project: Project, sql: &str) -> Project {
    project.write(LEDGER_CHECK, sql);
    project
}

/// Adds the shop's own check, as Windows saves it.
fn with_ledger_check(project: Project) -> Project {
    with_check(
        project,
        &format!("\u{feff}{}", fs::read_to_string(checkout(LEDGER_CHECK)).unwrap().replace('\n', "\r\n")),
    )
}

#[tokio::test]
async fn the_demo_passes_in_as_many_interleavings_as_a_brute_force_enumeration_has() {
    let confirmed = Order { can_be_paid: true, is_in_stock: true };
    let declined = Order { can_be_paid: false, ..confirmed };
    let refunded = Order { is_in_stock: false, ..confirmed };
    let expected = [confirmed, declined, refunded, refunded].map(Order::interleavings);
    let report = with_ledger_check(project::without_key_order(project::shop())).json(0, "explore --strict").await;
    let flows = report["flows"].as_array().unwrap();
    assert!(flows.iter().all(|flow| flow["ended_by"].is_null() && flow["cut_short"] == json!([])), "{report:#}");
    assert_eq!(flows.iter().map(|flow| flow["orders"].clone()).collect::<Value>(), json!(expected));
}

/// The number of pairs grows with the square of the steps, so this takes the shortest flow that passes through every service.
#[tokio::test]
async fn the_steps_of_a_confirmed_order_pass_every_race() {
    let report = project::shop().json(0, &["explore", &flow("confirmed"), "--races", "--strict"]).await;
    assert!(["inventory", "orders", "payments"].iter().all(|it| report["races"]["pairs"][it] != 0), "{report:#}");
}

#[tokio::test]
async fn a_missing_tombstone_is_found_each_time_and_kept_as_a_test() {
    let project = project::with_bug("no-tombstone");
    // Two requests, two deliveries to payments and three to inventory.
    let find =
        async || finds(&project, "cancelled_in_flight", "PaymentProcessed is not undone by RefundIssued", 7).await;
    assert_eq!(find().await, find().await);
    project.expect(0, &["replay", SAVED]).await;

    let (_database, fixed) = sagamesh::testing::TestBed::start(payments::service()).await.unwrap();
    let differs = fixed.replay(project.path(SAVED)).await.unwrap_err().to_string();
    assert!(differs.contains("payments.payment_declined.v1"), "{differs}");
    project::shop().expect(0, &["explore", &project.path(SAVED), "--budget", "20"]).await;
}

#[tokio::test]
async fn a_refund_that_is_forgotten_in_one_order_is_found() {
    let problem = "payments owes RefundIssued, because of PaymentProcessed and InventoryFailed";
    finds(&project::with_bug("deferred-refund"), "cancelled_in_flight", problem, 8).await;
}

#[tokio::test]
async fn a_failed_delivery_is_shown_without_the_steps_that_it_does_not_need() {
    let problem = "payments/refund-cancelled-order fails on OrderCancelled: no payment";
    let project = project::with_bug("assumed-payment");
    let found = finds(&project, "cancelled_in_flight", problem, 3).await;
    project.expect(0, &["replay", SAVED]).await;
    assert_eq!(each(&found["timeline"], "name"), ["place-order", "cancel-order", "refund-cancelled-order"]);
}

/// The bug needs a cancellation that overtakes the creation of its order.
#[tokio::test]
async fn only_the_orders_that_the_key_order_of_a_service_allows_are_tried() {
    let project = project::with_bug("assumed-payment");
    let with_key_order = "nats/consumers/payments.json";
    fs::copy(checkout(with_key_order), project.path(with_key_order)).unwrap();
    project
        .expect(0, &["explore", &flow("cancelled_in_flight"), "--strict"])
        .await
        .assert_printed("  not tried: the interleavings that mesh.key_order rules out in payments\n");
}

#[tokio::test]
async fn a_deadline_that_races_with_the_confirmation_is_found() {
    let problem = "it ended in more than one way: OrderCancelled, OrderConfirmed";
    let project = project::with_orders("unnoticed-deadline");
    // The request, one delivery to payments, two to inventory and three to orders; then the deadline and its two deliveries.
    finds(&project, "confirmed", problem, 10).await;
    project.expect(0, &["replay", SAVED]).await;
}

#[tokio::test]
async fn a_duplicate_with_an_effect_is_found() {
    project::with_orders("pruned-inbox")
        .expect(1, &["explore", &flow("confirmed")])
        .await
        .assert_printed("a duplicate publishes OrderConfirmed");
}

#[tokio::test]
async fn a_write_outside_the_transaction_is_found_in_the_branch_that_makes_it() {
    let project = project::with_bug("second-connection");
    project.write("notes.sql", "create table refund_note (id serial)");
    let load = format!("payments={}", project.path("notes.sql"));
    project.expect(1, &["explore", &flow("out_of_stock"), "--load", &load]).await.assert_printed(
        "payments/refund-failed-order fails on InventoryFailed: a rollback leaves payments/refund_note changed",
    );
}

#[tokio::test]
async fn a_check_in_sql_finds_a_refund_that_the_ledger_lacks() {
    let printed = with_ledger_check(project::with_bug("wrong-refund"))
        .expect(1, &["explore", &flow("out_of_stock")])
        .await
        .printed();
    assert!(
        printed.contains(&format!("{LEDGER_CHECK} returns order_id = ")) && printed.contains("unexplained = 1899"),
        "{printed}"
    );
}

#[tokio::test]
async fn a_wrong_or_misplaced_check_is_refused_by_name() {
    let project = with_check(project::shop(), "select from ledger");
    let file = flow("confirmed");
    project
        .expect(2, &["explore", &file])
        .await
        .assert_printed(&format!("{LEDGER_CHECK}: relation \"ledger\" does not exist"));
    project.write(LEDGER_CHECK, "select where false");
    project.write("checks/payments/money/sum.sql", "-- select 1\n");
    project.expect(2, &["explore", &file]).await.assert_printed("checks/payments/money/sum.sql has no query");
    project.write("checks/payments/money/sum.sql", "-- always\rselect 1 as wrong");
    project.write("checks/payments/draft.sql.txt", "select 1");
    let printed = project.expect(1, &["explore", &file, "--budget", "20"]).await.printed();
    assert!(printed.contains("checks/payments/money/sum.sql returns wrong = 1"), "{printed}");
    assert!(printed.contains("not run, as they do not end in .sql: checks/payments/draft.sql.txt"), "{printed}");
    project.write("checks/loose.sql", "select");
    project.expect(2, &["explore", &file]).await.assert_printed("checks/loose.sql: a check belongs in checks/SERVICE/");
}

#[tokio::test]
async fn a_budget_that_ends_the_search_is_stated_first_and_fails_a_strict_run() {
    let printed = project::shop().expect(0, &["explore", &flow("deadline"), "--budget", "20"]).await.printed();
    assert!(printed.starts_with("NOT ALL: --budget ended the search\n"), "{printed}");
    assert!(!printed.contains("which is all"), "{printed}");
    project::shop().expect(1, &["explore", &flow("deadline"), "--budget", "20", "--strict"]).await;
}

/// The capture has no record of its request, which orders redoes only with the key that it derives itself.
#[tokio::test]
async fn two_requests_that_lose_an_update_are_found_in_a_copy_of_an_unrecorded_one() {
    let project = project::shop();
    let count = "create table placed (n integer); insert into placed values (0);
                 create function count_order() returns trigger language plpgsql
                     as 'declare seen integer = (select n from placed); begin update placed set n = seen + 1; return new; end';
                 create trigger count_order before insert on orders for each row execute function count_order()";
    project.write("count.sql", count);
    let load = format!("orders={}", project.path("count.sql"));
    let report = project.json(1, &["explore", &flow("unknown_account"), "--races", "--load", &load]).await;
    let [race] = &report["races"]["failed"].as_array().unwrap()[..] else { unreachable!("{report:#}") };
    assert_eq!((&race["fault"], &report["cut_short"]), (&json!("lost_update"), &json!([])), "{report:#}");
    assert_eq!(each(&race["steps"], "name"), ["place-order", "place-order"]);
}
