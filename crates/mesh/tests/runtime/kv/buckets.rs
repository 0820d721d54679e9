//! A service verifies its declared buckets and refuses drift, and bucket entries expire as configured.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use mesh::testing::RunningKv;
use mesh::{Bucket, Failure, Handled, Kv, KvError, Lifetime, Received, Service, Subscriber};
use serde_json::{Value, json};
use testkit::{NatsOptions, wait};
use uuid::Uuid;

use super::probe::{always, service};
use super::world::{KvWorld, bucket, dead, inbox};
use crate::probe::{Opened, SERVICE, opened};
use crate::world::{PATIENCE, elapse};

const SECOND: u64 = 1_000_000_000;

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

/// Exposes the service's own bucket to the test.
#[derive(Clone, Default)]
struct ShowBucket(Arc<Mutex<Option<Bucket>>>);

impl Subscriber<Kv> for ShowBucket {
    type Event = Opened;
    const NAME: &'static str = "show-bucket";

    async fn handle(&self, kv: &mut Kv, _: Received<Opened>) -> Result<Handled, Failure> {
        *self.0.lock().unwrap() = Some(kv.bucket("own"));
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn updates_are_compare_and_set_and_entries_honour_their_lifetime() {
    let world = KvWorld::declared(&[inbox(), dead(), bucket("own", SECOND)]).await;
    let subscriber = ShowBucket::default();
    let service = Service::without_database(SERVICE, "test").bucket("own").subscribe(subscriber.clone());
    let running = world.run(service).await;
    world.publish(&opened(1, 0), Uuid::from_u128(0xF1), "1").await;
    world.until_acknowledged().await;
    let own = subscriber.0.lock().unwrap().clone().unwrap();
    let first = own.create("short", &"one", Lifetime::Unlimited).await.unwrap();
    assert!(matches!(own.create("short", &"two", Lifetime::OfBucket).await, Err(KvError::Conflict { .. })));
    let second = own.update("short", &"two", first, Lifetime::OfBucket).await.unwrap();
    assert!(matches!(own.update("short", &"late", first, Lifetime::OfBucket).await, Err(KvError::Conflict { .. })));
    let found = own.get::<String>("short").await.unwrap().unwrap();
    assert_eq!((found.value.as_str(), found.revision), ("two", second));
    own.create("long", &"three", Lifetime::Unlimited).await.unwrap();
    wait::until("the short-lived entry to expire", PATIENCE, || async {
        match own.get::<String>("short").await.unwrap() {
            None => Ok(()),
            Some(found) => Err(found.value),
        }
    })
    .await
    .unwrap();
    elapse(Duration::from_secs(2)).await;
    assert_eq!(own.get::<String>("long").await.unwrap().unwrap().value, "three", "older, and still there");
    own.create("short", &"four", Lifetime::OfBucket).await.unwrap();
    own.create("timed", &"five", Lifetime::For(Duration::from_millis(1_500))).await.unwrap();
    assert_eq!(world.time_to_live("own_probe", "timed").await.as_deref(), Some("2s"), "the TTL is rounded up");
    running.stop().await.unwrap();
    world.nats.restart().await.unwrap();
    assert_eq!(world.time_to_live("own_probe", "long").await.as_deref(), Some("never"), "it outlives a restart too");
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
