//! `Prefer: wait=N` returns the outcome when any replica learns it, and otherwise the usual reply.

use std::time::Duration;

use tokio::time::Instant;

use crate::fixtures::waiting::{ACCEPTED, Client, opened};
use crate::probe::Opened;
use crate::world::{World, execute};

#[tokio::test]
async fn a_wait_ends_with_the_usual_reply_and_a_repeat_gets_an_outcome_that_has_no_event() {
    let world = World::start().await;
    let (running, client) = Client::start(&world).await;
    let patient = client.ask(2, "wait=999");
    let since = Instant::now();
    assert_eq!(client.ask(1, "wait=1").await.unwrap(), "202 0");
    assert!(since.elapsed() >= Duration::from_secs(1));
    for Opened { id, n } in [opened(1), opened(2)] {
        execute(world.pool(), format!("insert into effect (event_id, key, n) values ('{id}', '{id}', {n})")).await;
    }
    assert_eq!(patient.await.unwrap(), "200 2 wait=60");
    assert_eq!(client.ask(1, "wait=30").await.unwrap(), "200 1 wait=30 true");
    assert_eq!(client.ask(1, "return=minimal").await.unwrap(), "202 0 true");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_failing_outcome_and_a_shutdown_end_the_wait_with_the_usual_reply() {
    let world = World::start().await;
    let (running, client) = Client::start(&world).await;
    let since = Instant::now();
    execute(world.pool(), "alter table effect rename to hidden").await;
    assert_eq!(client.ask(1, "wait=60").await.unwrap(), "202 0");
    execute(world.pool(), "alter table hidden rename to effect").await;
    let waiting = client.ask(2, "wait=60");
    world.until_count(ACCEPTED, 2).await;
    running.stop().await.unwrap();
    assert_eq!(waiting.await.unwrap(), "202 0");
    assert!(since.elapsed() < Duration::from_secs(60));
}

#[tokio::test]
async fn an_operation_may_wait_unasked_and_answer_a_failed_flow_with_any_status() {
    let world = World::start().await;
    let (running, _) = Client::start(&world).await;
    for (how, status, text) in [("problem", 409, "sold out"), ("reply", 402, "declined")] {
        let url = format!("http://{}/check-out/{how}", running.address());
        let response = reqwest::Client::new().post(url).send().await.unwrap();
        assert_eq!((response.status().as_u16(), response.headers().get("preference-applied")), (status, None));
        assert!(response.text().await.unwrap().contains(text));
    }
    running.stop().await.unwrap();
}
