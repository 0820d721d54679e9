//! A replay detects where a buggy build behaves differently from the capture.

use rig::each;
use serde_json::json;

use crate::project::{self, flow};

const THE_REFUND: &str = "service payments, subscriber refund-failed-order, event payments.refund_issued.v1";

#[tokio::test]
async fn a_wrong_amount_is_reported_first_with_all_services_or_one() {
    let project = project::with_bug("wrong-refund");
    let file = flow("out_of_stock");
    let printed = project.expect(1, &["replay", &file]).await.printed();
    let first: Vec<&str> = printed.lines().take(3).collect();
    assert!(first[0].ends_with(&format!("{THE_REFUND}, field data.amount.minor")), "{printed}");
    assert_eq!(first[1..], ["  captured: 1999", "  replayed: 1899"]);

    let report = project.json(1, &["replay", &file, "--service", "payments"]).await;
    let differences = &report["files"][0]["flows"][0]["differences"];
    assert_eq!(each(differences, "field"), ["data.amount.minor"]);
    assert_eq!((&differences[0]["captured"], &differences[0]["replayed"]), (&json!(1999), &json!(1899)));
    // The bug is in a service that does not run here.
    project.expect(0, &["replay", &file, "--service", "inventory"]).await;
}

#[tokio::test]
async fn a_missing_refund_is_reported_before_its_consequences() {
    for build in ["forgotten-refund", "removed-refund"] {
        let printed = project::with_bug(build).expect(1, &["replay", &flow("out_of_stock")]).await.printed();
        let first: Vec<&str> = printed.lines().take(3).collect();
        assert!(first[0].ends_with(&format!("{THE_REFUND}, field type")), "{printed}");
        assert_eq!(first[2], "  replayed: (not published)");
    }
}

#[tokio::test]
async fn reordering_finds_an_order_dependency_and_its_seed_reproduces_it() {
    let project = project::with_bug("no-tombstone");
    let file = flow("cancelled_in_flight");
    project.expect(0, &["replay", &file, "--service", "payments"]).await;
    // The first seed gives an order that passes.
    let report = project.json(1, &["replay", &file, "--mutate", "reorder", "--seed", "1", "--times", "2"]).await;
    let failed = &report["files"][0]["failed_runs"][0];
    let owed = "payments owes RefundIssued, because of PaymentProcessed and OrderCancelled";
    assert!(failed["problems"].as_array().unwrap().iter().any(|problem| problem == owed), "{failed}");

    let seed = failed["seed"].to_string();
    let printed = project.expect(1, &["replay", &file, "--mutate", "reorder", "--seed", &seed]).await.printed();
    assert!(printed.starts_with(&format!("--seed {seed}: ")), "{printed}");
    let step = |text: &str| printed.find(text).unwrap();
    assert!(step("payments/refund-cancelled-order gets") < step("payments/charge-customer gets"), "{printed}");
}

#[tokio::test]
async fn a_mutated_run_with_a_dead_letter_fails_and_shows_its_duplicates_and_its_crash() {
    let report =
        project::shop().json(1, &["replay", &flow("dead_letter"), "--mutate", "duplicate,crash", "--seed", "3"]).await;
    let failed = &report["files"][0]["failed_runs"][0];
    assert!(failed["problems"][0].as_str().unwrap().contains("dead letter (rejected)"), "{failed}");
    let count = |text: &str| failed["steps"].to_string().matches(text).count();
    // Three subscribers get the one event.
    assert_eq!((count(" gets "), count(" is killed ")), (6, 1), "{failed}");
}

#[tokio::test]
async fn a_build_that_publishes_the_same_events_and_writes_other_rows_shows_against_another() {
    let released = project::shop();
    let file = flow("out_of_stock");
    let against = ["replay", &file, "--against", &released.path("")];
    let printed = project::with_bug("lost-amount").expect(1, &against).await.printed();
    assert!(printed.contains("the same; flows: 1") && printed.contains("1 of 1"), "{printed}");
    assert!(printed.contains("writes other rows in payments") && printed.contains(r#""amount":1,"#), "{printed}");
    // The other services write times too, which differ in every run.
    assert_eq!(printed.matches("writes other rows").count(), 1, "{printed}");
    released.expect(2, &against).await.assert_printed("would run the same programs");
}
