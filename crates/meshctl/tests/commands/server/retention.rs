//! The stream keeps an event for as long as a consumer needs it.

use std::time::Duration;

use client::broker::Broker;
use deploy::retention::{inspect, retain};
use sagamesh_testkit::wait;
use serde_json::{Value, json};

use super::fixtures::{PATIENCE, broker, declared, plan, publish_event, server};

const SECOND: u64 = 1_000_000_000;

async fn config(operator: &Broker, stream: &str) -> Value {
    operator.stream_info(stream).await.unwrap().config
}

#[tokio::test]
async fn the_retention_follows_a_consumer_that_is_behind_and_is_no_drift() {
    let mut declaration = declared();
    declaration.stream.insert("max_age".into(), json!(20 * SECOND));
    declaration.stream.insert("duplicate_window".into(), json!(SECOND));
    let inbox = declaration.buckets.get_mut("inbox_notifications").unwrap();
    inbox.insert("max_age".into(), json!(40 * SECOND));
    inbox.insert("duplicate_window".into(), json!(SECOND));
    declaration.consumers.retain(|name, _| name == "notifications");
    let (nats, operator) = server(&declaration).await;
    assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
    let orders = broker(&nats, "orders").await;
    publish_event(&orders, &operator, "evt.orders.unheard_of.v1.7").await;
    publish_event(&orders, &operator, "evt.orders.order_confirmed.v1.7").await;
    assert!(!retain(&operator).await.unwrap().is_extended);
    assert_eq!(config(&operator, "EVT").await["metadata"]["mesh.retention.settled.notifications"], "1..2");

    let extended = wait::until("an extension", PATIENCE, || async {
        Some(retain(&operator).await.unwrap()).filter(|retained| retained.is_extended).ok_or("none")
    });
    let extended = extended.await.unwrap();
    assert_eq!(extended.behind[0].service, "notifications");
    assert_eq!(inspect(&operator).await.unwrap().behind, extended.behind);
    let age = Duration::from_secs(extended.max_age_seconds.unwrap());
    assert!(age > Duration::from_secs(20), "{extended}");
    assert_eq!(config(&operator, "KV_inbox_notifications").await["max_age"], 2 * age.as_secs() * SECOND);

    let drift = plan(&operator, &declaration).await;
    assert!(drift.is_empty(), "{drift}");
    declaration.stream.insert("description".into(), json!("another"));
    assert!(deploy::apply(&operator, &declaration).await.unwrap().applied);
    assert!(inspect(&operator).await.unwrap().is_extended);

    operator.api("CONSUMER.RESET.EVT.notifications", &json!({ "seq": 3 })).await.unwrap();
    assert!(!retain(&operator).await.unwrap().is_extended);
    let stream = config(&operator, "EVT").await;
    assert_eq!(stream["max_age"], 20 * SECOND);
    assert_eq!(stream["metadata"]["mesh.retention.settled.notifications"], "1..3");
    assert_eq!(config(&operator, "KV_inbox_notifications").await["max_age"], 40 * SECOND);
}
