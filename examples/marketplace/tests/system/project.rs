//! Runs the project on real servers, with the faults of the mock bank.

use reqwest::Method;
use serde_json::json;

use crate::dev::Dev;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_tools_name_the_open_part_and_its_orders_replay() {
    let home = testkit::scratch::dir("marketplace").unwrap();
    let dev = Dev::start(home.path().join("state")).await;
    for line in ["sync --check --no-build", "contracts check", "graph --check"] {
        dev.meshctl(line).unwrap();
    }
    let orders = [one_of_three_reversals_is_a_dead_letter(&dev).await, one_of_three_payouts_is_retried(&dev).await];
    let cancelled = two_sellers_and_a_cancellation(&dev).await;

    let rebuilt = dev.meshctl("subscribers rebuild sellers balances --yes").unwrap();
    assert!(rebuilt.contains("rebuilt together: credit-seller, debit-seller"), "{rebuilt}");
    // Only the second order was completed.
    for (seller, cents) in [("ada", 100), ("bob", 100), ("frozen", 0), ("offline", 100)] {
        dev.until_balance(seller, cents).await;
    }

    let file = home.path().join("flows.jsonl").display().to_string();
    dev.meshctl(&format!("capture {} {cancelled} -o {file}", orders.join(" "))).unwrap();
    dev.meshctl(&format!("replay {file} --no-build")).unwrap();
}

/// The declined payout has the other three reversed.
async fn one_of_three_reversals_is_a_dead_letter(dev: &Dev) -> String {
    let order = dev.order(&["ada", "bob", "frozen", "closed"]).await;
    let (show, part) = (format!("flows show {order}"), format!("2 of 3 answered, open: {order}/frozen"));
    let open = ["PayoutReversed of payouts", &part, "the bank declined to debit frozen"];
    // The checkout cancels the order while the payouts are reversed, so either may come first.
    dev.until_printed(&show, &[&open[..], &["OrderCancelled, not finished"]].concat()).await.unwrap();
    dev.until_printed("flows stuck", &open).await.unwrap_err();

    dev.request(Method::POST, "bank", "/accounts/frozen/repair", json!({})).await;
    dev.meshctl("dead redrive --service payouts --yes").unwrap();
    dev.until_printed(&show, &["finished with OrderCancelled"]).await.unwrap();
    order
}

async fn one_of_three_payouts_is_retried(dev: &Dev) -> String {
    let order = dev.order(&["ada", "bob", "offline"]).await;
    let (show, part) = (format!("flows show {order}"), format!("2 of 3 answered, open: {order}/offline"));
    let open = ["PayoutSent or PayoutDeclined of payouts", &part, "503 Service Unavailable"];
    // The checkout is rightly named too, until it has handled the two payouts that were sent.
    let names_only_payouts =
        |shown: &str| open.iter().all(|text| shown.contains(text)) && !shown.contains("Aborted of checkout");
    dev.until(&show, names_only_payouts).await.unwrap();
    let (Ok(stuck) | Err(stuck)) = dev.until_printed("flows stuck --open", &open).await;
    assert!(!stuck.contains("Aborted of checkout"), "{stuck}");

    dev.request(Method::POST, "bank", "/accounts/offline/repair", json!({})).await;
    dev.until_printed(&show, &["finished with OrderCompleted"]).await.unwrap();
    order
}

/// The payouts are made after the cancellation.
async fn two_sellers_and_a_cancellation(dev: &Dev) -> String {
    dev.meshctl("subscribers pause payouts pay-seller").unwrap();
    let order = dev.order(&["ada", "bob"]).await;
    let show = format!("flows show {order}");
    dev.until_printed(&show, &["payouts owes PayoutSent", "paused"]).await.unwrap();
    dev.request(Method::POST, "checkout", &format!("/orders/{order}/cancel"), json!({})).await;
    dev.until_printed(&show, &[" PartReleased  "]).await.unwrap();
    dev.meshctl("subscribers resume payouts pay-seller").unwrap();
    dev.until_printed(&show, &["finished with OrderCancelled", "PayoutReversed"]).await.unwrap();
    order
}
