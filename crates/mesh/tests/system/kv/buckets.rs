//! Bucket entries are updated by compare-and-set, and expire as configured.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use sagamesh::{Bucket, Failure, Handled, Kv, KvError, Lifetime, Received, Service, Subscriber};
use sagamesh_testkit::wait;
use sagamesh_testkit::wait::elapse;
use uuid::Uuid;

use crate::fixtures::kv::world::{KvWorld, SECOND, bucket, dead, inbox};
use crate::probe::{Opened, SERVICE, opened};
use crate::world::PATIENCE;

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
    let second = own.update("short", &"two", first, Lifetime::Unlimited).await.unwrap();
    assert!(matches!(own.update("short", &"late", first, Lifetime::OfBucket).await, Err(KvError::Conflict { .. })));
    let found = own.get::<String>("short").await.unwrap().unwrap();
    assert_eq!((found.value.as_str(), found.revision), ("two", second));
    own.create("long", &"three", Lifetime::Unlimited).await.unwrap();
    own.update("short", &"two", second, Lifetime::OfBucket).await.unwrap();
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
    own.create("timed", &"five", Lifetime::For(Duration::from_millis(90_500))).await.unwrap();
    assert_eq!(world.time_to_live("own_probe", "timed").await.as_deref(), Some("91s"), "the TTL is rounded up");
    running.stop().await.unwrap();
    world.nats.restart().await.unwrap();
    assert_eq!(world.time_to_live("own_probe", "long").await.as_deref(), Some("never"), "it outlives a restart too");
}
