//! A service verifies its declared buckets and refuses drift.

use sagamesh::testing::RunningKv;
use sagamesh_testkit::NatsOptions;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::kv::probe::{always, service};
use crate::fixtures::kv::world::{KvWorld, SECOND, bucket, dead, inbox};
use crate::probe::opened;

async fn refusal(buckets: &[Value]) -> String {
    let world = KvWorld::declared(buckets).await;
    let refused = RunningKv::start(service(always()), world.config()).await.unwrap_err();
    // `check` reports the same error without starting the service.
    let found = RunningKv::check(&service(always()), &world.config()).await.unwrap_err();
    assert_eq!(found.to_string(), refused.to_string());
    format!("{refused:#}")
}

#[tokio::test]
async fn a_service_that_has_all_its_buckets_passes_its_check() {
    let world = KvWorld::start().await;
    RunningKv::check(&service(always()), &world.config()).await.unwrap();
}

#[tokio::test]
async fn a_missing_or_short_lived_bucket_is_refused_with_name_and_remedy() {
    let missing = refusal(&[inbox()]).await;
    assert!(missing.contains("`dead_probe` does not exist") && missing.contains("meshctl streams apply"), "{missing}");
    let missing = refusal(&[dead()]).await;
    assert!(missing.contains("`inbox_probe` does not exist"), "{missing}");
    // The stream retains events for an hour.
    let short = refusal(&[bucket("inbox", 7_199 * SECOND), dead()]).await;
    assert!(short.contains("max_age is 7199 s, but an event may come again for 7200 s"), "{short}");
    let forgets = refusal(&[inbox(), bucket("dead", 86_400 * SECOND)]).await;
    assert!(forgets.contains("`dead_probe` has drifted: max_age is set, which drops dead letters"), "{forgets}");
}

/// A typical hosted NATS: JetStream behind a leaf node, and a small limit on the batch size of a pull.
#[tokio::test]
async fn a_service_works_in_a_jetstream_domain_and_within_the_limits_of_its_server() {
    let options = NatsOptions::new().hub().jetstream("limits", json!({ "max_request_batch": 3 }));
    let world = KvWorld::on(options, &[inbox(), dead()]).await;
    let leaf = world.nats.start_leaf(NatsOptions::new()).await.unwrap();
    for key in 1..=20 {
        world.publish(&opened(key, 0), Uuid::from_u128(key), &key.to_string()).await;
    }
    let mut config = world.config();
    config.nats_url = format!("{}?domain=hub", leaf.url());
    let running = RunningKv::start(service(always()), config).await.unwrap();
    world.until_acknowledged().await;
    assert_eq!(world.entries("inbox_probe").await.len(), 20);
    running.stop().await.unwrap();
}
