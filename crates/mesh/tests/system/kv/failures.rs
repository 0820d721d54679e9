//! Tests a handler that outlasts its timeout.

use std::time::Duration;

use sagamesh_testkit::wait::elapse;
use serde_json::{Value, json};
use tokio::sync::watch;
use uuid::Uuid;

use crate::fixtures::kv::probe::{script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::probe::{Act, fire_timeout, opened};

/// If it were dead-lettered, a redrive would repeat its effect.
#[tokio::test]
async fn a_last_attempt_that_succeeds_after_its_timeout_is_not_dead_lettered() {
    let world = KvWorld::start().await;
    let (release, released) = watch::channel(false);
    let subscriber = script(move |_| {
        fire_timeout();
        Act::Wait(released.clone())
    });
    let running = world.run(service(subscriber.clone().policy(|policy| policy.attempts_max = 1))).await;
    let id = Uuid::from_u128(0xF1);
    world.publish(&opened(1, 1), id, "first").await;
    subscriber.until(1).await;
    // Long enough to dead-letter it.
    elapse(Duration::from_secs(1)).await;
    release.send_replace(true);
    world.until_acknowledged().await;
    assert_eq!((subscriber.entries().len(), world.letters().await), (1, Vec::<Value>::new()));
    assert_eq!(world.entry(id).await["state"], json!("settled"));
    running.stop().await.unwrap();
}
