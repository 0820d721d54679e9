//! A service refuses to start if its durable consumer is missing or has drifted, and waits if it is deleted later.

use async_nats::jetstream::stream::Stream;
use sagamesh::testing::Running;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::readiness::until_trouble;
use crate::probe::{AnswerOpened, Opened, SERVICE, service};
use crate::world::{World, declare_stream, durable, stream};

/// Replaces the durable consumer with a changed one, and starts the service.
async fn start_with(world: &World, change: impl FnOnce(&mut Value)) -> anyhow::Result<Running> {
    let mut declared = durable();
    change(&mut declared);
    world.jetstream().await.delete_consumer_from_stream(SERVICE, sagamesh::STREAM).await.unwrap();
    declare_stream(&world.nats, &stream(), &declared).await;
    Running::start(service().subscribe(AnswerOpened::always()), world.config()).await
}

#[tokio::test]
async fn a_drifted_consumer_is_refused_with_the_name_of_the_field() {
    let world = World::start().await;
    for (field, value) in [
        ("max_deliver", json!(5)),
        ("ack_policy", json!("all")),
        ("ack_wait", json!(1_000_000_000)),
        ("inactive_threshold", json!(60_000_000_000_u64)),
        ("priority_policy", json!("overflow")),
    ] {
        let change = |durable: &mut Value| {
            if field == "priority_policy" {
                durable["priority_groups"] = json!(["one"]);
            }
            durable[field] = value;
        };
        let refused = start_with(&world, change).await.unwrap_err().to_string();
        assert!(refused.contains("durable consumer `probe`") && refused.contains(field), "{field}: {refused}");
        assert!(refused.contains("meshctl streams diff"), "the remedy: {refused}");
    }
    let elsewhere = start_with(&world, |durable| durable["filter_subject"] = json!("evt.elsewhere.>")).await;
    let refused = elsewhere.unwrap_err().to_string();
    assert!(refused.contains("no filter for all of probe.opened.v1, which `answer-opened` reads"), "{refused}");
    start_with(&world, |_| {}).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn a_missing_consumer_is_refused_with_the_remedy() {
    let world = World::start().await;
    let refused = start_with(&world, |durable| {
        durable["name"] = json!("another");
        durable["durable_name"] = json!("another");
    });
    let refused = refused.await.unwrap_err().to_string();
    assert!(refused.contains("durable consumer `probe` on stream EVT does not exist"), "{refused}");
    assert!(refused.contains("run `meshctl streams apply`"), "{refused}");
}

/// The server would end its session first. That counts as an outage and uses no attempt, so it would be retried forever.
#[tokio::test]
async fn a_handler_that_may_outlast_its_transaction_is_refused() {
    let world = World::start().await;
    let patient = AnswerOpened::always().policy(|policy| policy.timeout = std::time::Duration::from_secs(31));
    let refused = Running::start(service().subscribe(patient), world.config()).await.unwrap_err().to_string();
    assert!(refused.contains("subscriber `answer-opened` may take 31s"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_consumer_fails_readiness_and_skips_nothing_once_recreated() {
    let world = World::start().await;
    let subscriber = AnswerOpened::always();
    let running = world.run(service().subscribe(subscriber.clone())).await;
    let publish = async |n: u32| running.publish(&[Opened { id: Uuid::from_u128(n.into()), n }]).await.unwrap();
    publish(1).await;
    world.until_count("select count(*) from effect", 1).await;
    until_trouble(&running, "").await;

    let stream: Stream = world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap();
    stream.delete_consumer(SERVICE).await.unwrap();
    publish(2).await;
    until_trouble(&running, "durable consumer `probe` on stream EVT does not exist").await;
    publish(3).await;
    world.until_published().await;

    declare_stream(&world.nats, &crate::world::stream(), &durable()).await;
    world.until_count("select count(*) from effect", 3).await;
    until_trouble(&running, "").await;
    // The new consumer starts from the beginning, so the first event is delivered again.
    world.until_acknowledged(6).await;
    assert_eq!(subscriber.entries().len(), 3);
    running.stop().await.unwrap();
}
