//! Runs the project on real servers, with the faults of the mock bank.

use serde_json::json;

use crate::dev::Market;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_tools_name_the_open_part_and_its_orders_replay() {
    let market = Market::start().await;
    market.dev.expect(0, "check --no-build").await;
    let orders =
        [one_of_three_reversals_is_a_dead_letter(&market).await, one_of_three_payouts_is_retried(&market).await];
    let cancelled = two_sellers_and_a_cancellation(&market).await;

    let rebuilt = market.dev.expect(0, "subscribers rebuild sellers balances --yes").await.printed();
    assert!(rebuilt.contains("rebuilt together: credit-seller, debit-seller"), "{rebuilt}");
    // Only the second order was completed.
    for (seller, cents) in [("ada", 100), ("bob", 100), ("frozen", 0), ("offline", 100)] {
        market.until_balance(seller, cents).await;
    }

    let file = market.dev.home.path().join("flows.jsonl").display().to_string();
    market.dev.expect(0, &format!("capture {} {cancelled} -o {file}", orders.join(" "))).await;
    market.dev.expect(0, &format!("replay {file} --no-build")).await;
}

/// The declined payout has the other three reversed.
async fn one_of_three_reversals_is_a_dead_letter(market: &Market) -> String {
    let order = market.order(&["ada", "bob", "frozen", "closed"]).await;
    let show = format!("flows show {order}");
    let part = format!("2 of 3 answered, open: {order}/frozen");
    let open = ["PayoutReversed of payouts", &part, "the bank declined to debit frozen"];
    // The checkout cancels the order while the payouts are reversed, so either may come first.
    market.until_shown(&show, &[&open[..], &["OrderCancelled, not finished"]].concat()).await;
    assert_ne!(market.until_printed("flows stuck", &open).await.code, 0);

    market.repair("frozen").await;
    market.dev.expect(0, "dead redrive --service payouts --yes").await;
    market.until_shown(&show, &["finished with OrderCancelled"]).await;
    order
}

async fn one_of_three_payouts_is_retried(market: &Market) -> String {
    let order = market.order(&["ada", "bob", "offline"]).await;
    let show = format!("flows show {order}");
    let part = format!("2 of 3 answered, open: {order}/offline");
    let open = ["PayoutSent or PayoutDeclined of payouts", &part, "503 Service Unavailable"];
    // The checkout is rightly named too, until it has handled the two payouts that were sent.
    let names_only_payouts =
        |shown: &str| open.iter().all(|text| shown.contains(text)) && !shown.contains("Aborted of checkout");
    assert_eq!(market.dev.until(&show, |ran| names_only_payouts(&ran.printed())).await.code, 0);
    let stuck = market.until_printed("flows stuck --open", &open).await.printed();
    assert!(!stuck.contains("Aborted of checkout"), "{stuck}");

    market.repair("offline").await;
    market.until_shown(&show, &["finished with OrderCompleted"]).await;
    order
}

/// The payouts are made after the cancellation.
async fn two_sellers_and_a_cancellation(market: &Market) -> String {
    market.dev.expect(0, "subscribers pause payouts pay-seller").await;
    let order = market.order(&["ada", "bob"]).await;
    let show = format!("flows show {order}");
    market.until_shown(&show, &["payouts owes PayoutSent", "paused"]).await;
    market.dev.post("checkout", &format!("/orders/{order}/cancel"), json!({})).await;
    market.until_shown(&show, &[" PartReleased  "]).await;
    market.dev.expect(0, "subscribers resume payouts pay-seller").await;
    market.until_shown(&show, &["finished with OrderCancelled", "PayoutReversed"]).await;
    order
}
