//! Tests each row of "What reply subjects allow" in `docs/security.md`: the damage is done in a shared account, and fails
//! when each service has its own.

use project::accounts;

use super::misdirection::{EVENTS, PULL, prepare, separate, shared, try_table};
use super::*;

const ALL_DAMAGE: [&str; 6] =
    ["bucket entry", "foreign subject", "duplicate event", "control request", "consumer deleted", "stream deleted"];

#[tokio::test]
async fn reply_subjects_do_damage_in_a_shared_account() {
    try_table(&[Nats::start(shared()).await.unwrap()], &ALL_DAMAGE).await;
}

#[tokio::test]
async fn reply_subjects_do_no_damage_from_a_separate_account() {
    // As `meshctl secrets` configures it, and with the JWTs of `meshctl dev`.
    for options in [separate(), separate().tokens()] {
        try_table(&[Nats::start(options).await.unwrap()], &[]).await;
    }
}

#[tokio::test]
async fn replicas_share_wake_hints_and_pulls_within_their_account() {
    let nats = Nats::start(separate()).await.unwrap();
    let operator = broker(&nats, OPERATOR).await;
    let payments = broker(&nats, "payments").await;
    refuses(&operator, &payments).await;
    let inbox = "_INBOX_payments.shared";
    let mut subscriptions = Vec::new();
    let replicas = [payments, broker(&nats, "payments").await];
    for replica in &replicas {
        for (subject, messages) in [("mesh.wake.payments", 1), (inbox, 3)] {
            subscriptions.push((replica.client.subscribe(subject).await.unwrap(), messages));
        }
        replica.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
    }
    replicas[0].client.publish_with_reply(PULL, inbox, "3".into()).await.unwrap();
    replicas[0].client.publish("mesh.wake.payments", "{}".into()).await.unwrap();
    prepare(&operator, &broker(&nats, "orders").await).await;
    for (subscription, messages) in subscriptions {
        let received: Vec<_> = tokio::time::timeout(PATIENCE, subscription.take(messages).collect()).await.unwrap();
        assert!(received.iter().all(|message| message.payload == "{}"), "{received:?}");
    }
}

/// The steps of `docs/security.md` for a single server.
#[tokio::test]
async fn streams_and_consumers_move_to_the_new_account_with_their_folder() {
    let home = sagamesh_testkit::scratch::dir("upgrade").unwrap();
    let before = Nats::start(shared().directory(home.path())).await.unwrap();
    prepare(&broker(&before, OPERATOR).await, &broker(&before, "orders").await).await;
    before.term().await.unwrap();
    let store = before.store_dir().join("jetstream");
    drop(before);
    std::fs::rename(store.join("$G"), store.join(accounts::HUB)).unwrap();
    let after = Nats::start(separate().directory(home.path())).await.unwrap();
    let consumer = broker(&after, "payments").await.api("CONSUMER.INFO.EVT.payments", &json!({})).await.unwrap();
    assert_eq!(consumer["num_pending"], EVENTS);
}
