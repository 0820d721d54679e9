//! Tests how `shop load` follows its orders.

use std::path::Path;
use std::time::Duration;

use async_nats::HeaderMap;
use client::STREAM;
use client::broker::Broker;
use client::target::{NatsTls, Target};
use envelope::{EventType, Metadata, Subject, Timestamp};
use project::permissions::OPERATOR;
use sagamesh_testkit::{Nats, NatsOptions, wait};
use serde_json::json;
use time::OffsetDateTime;
use uuid::Uuid;

use super::Watched;

const WITHIN: Duration = Duration::from_secs(60);

/// Stores the first event of an order.
async fn store(broker: &Broker, order_id: Uuid) {
    let event_type: EventType = "orders.order_created.v1".parse().unwrap();
    let metadata = Metadata {
        id: order_id,
        source: "urn:mesh:orders".to_owned(),
        event_type: event_type.clone(),
        time: Timestamp::from_offset(OffsetDateTime::UNIX_EPOCH),
        key: order_id.to_string(),
        revision: 1,
        correlation_id: order_id,
        causation_id: None,
        sequence: 1,
        emitter: "orders/place-order@1.0".to_owned(),
        hops: 0,
        trace: None,
        occurrence_id: None,
        extensions: Vec::new(),
    };
    let subject = Subject::new(&event_type, &metadata.key).unwrap().to_string();
    let mut headers = HeaderMap::new();
    metadata.to_headers().unwrap().into_iter().for_each(|(name, value)| headers.insert(name, value));
    broker.jetstream.publish_with_headers(subject, headers, "{}".into()).await.unwrap().await.unwrap();
}

/// The lost consumer had delivered nothing, so its replacement has no last delivery to resume after.
#[tokio::test]
async fn a_reader_that_loses_its_consumer_receives_no_older_events() {
    let nats = Nats::start(NatsOptions::new()).await.unwrap();
    nats.apply(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../nats")).await.unwrap();
    let tls = NatsTls::default();
    let origin = "the test".to_owned();
    let target = Target { nats_url: nats.url(), credentials: None, tls, dev: None, origin };
    let broker = Broker::connect(&target, OPERATOR).await.unwrap();
    let [before, after] = [1, 2].map(Uuid::from_u128);
    store(&broker, before).await;

    let watched = Watched::begin(&broker).await.unwrap();
    let consumer = wait::until("a reader that waits", WITHIN, || async {
        let consumers = deploy::consumers(&broker, STREAM).await.map_err(|error| error.to_string())?;
        let waiting = consumers.iter().find(|consumer| consumer["num_waiting"] != 0);
        waiting.and_then(|consumer| consumer["name"].as_str()).map(str::to_owned).ok_or(format!("{consumers:?}"))
    });
    let consumer = consumer.await.unwrap();
    broker.api(&format!("CONSUMER.DELETE.{STREAM}.{consumer}"), &json!({})).await.unwrap();
    store(&broker, after).await;
    let received = wait::until("what was stored since then", WITHIN, || async {
        let events = watched.events();
        if events.contains_key(&after) { Ok(()) } else { Err(format!("{events:?}")) }
    });
    received.await.unwrap();
    assert_eq!(watched.events().keys().collect::<Vec<_>>(), [&after]);
}
