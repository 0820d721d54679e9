//! A failed delivery is dead-lettered with its full message and history, and later events of its key are parked behind it.

use base64::prelude::{BASE64_STANDARD, Engine};
use sagamesh::testing::message;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::kv::probe::{always, script, service};
use crate::fixtures::kv::world::KvWorld;
use crate::probe::{Act, opened};

const FIRST: Uuid = Uuid::from_u128(0xF1);

fn of(letters: &[Value], id: Uuid) -> &Value {
    letters.iter().find(|letter| letter["event_id"] == json!(id)).unwrap()
}

#[tokio::test]
async fn attempts_count_across_processes_and_end_in_a_complete_dead_letter() {
    let world = KvWorld::start().await;
    // On a slow machine the first process may get to make every attempt.
    let subscriber = script(|received| Act::Fail(if received.attempt < 3 { "no paper" } else { "no ink" }));
    let raw = message(&opened(1, 0), FIRST).unwrap();
    world.publish_raw(&raw, "first").await;
    let running = world.run(service(subscriber.clone())).await;
    subscriber.until(1).await;
    running.stop().await.unwrap();
    let running = world.run(service(subscriber.clone())).await;
    world.until_acknowledged().await;
    let attempts: Vec<_> = subscriber.entries().iter().map(|note| note.attempt).collect();
    assert!(attempts == [1, 2, 3], "the policy allows three: {attempts:?}");
    assert_eq!(world.entry(FIRST).await["state"], json!("kept"));
    let letters = world.letters().await;
    let letter = of(&letters, FIRST);
    assert_eq!((&letter["state"], &letter["reason"]), (&json!("dead"), &json!("attempts_exhausted")));
    let history: Vec<_> = letter["history"].as_array().unwrap().iter().map(|failed| &failed["attempt"]).collect();
    assert_eq!(history, [1, 2, 3]);
    assert!(letter["history"][2]["error"].as_str().unwrap().contains("no ink"), "{letter}");
    assert_eq!(
        letter["message"]["inline"]["payload"],
        json!(BASE64_STANDARD.encode(&raw.body)),
        "the bytes as they came"
    );
    let headers: Vec<(String, String)> =
        serde_json::from_value(letter["message"]["inline"]["headers"].clone()).unwrap();
    for header in &raw.headers {
        assert!(headers.contains(header), "{header:?}");
    }
    running.stop().await.unwrap();
}

#[tokio::test]
async fn later_events_of_a_key_are_parked_and_other_keys_continue() {
    let world = KvWorld::start().await;
    let subscriber = script(|received| match received.event.n {
        0 => Act::Reject,
        _ => Act::Answer,
    });
    let running = world.run(service(subscriber.clone())).await;
    let [second, third, other] = [0xF2, 0xF3, 0xF4].map(Uuid::from_u128);
    world.publish(&opened(1, 0), FIRST, "1").await;
    world.publish(&opened(1, 1), second, "2").await;
    world.publish(&opened(1, 2), third, "3").await;
    world.publish(&opened(2, 9), other, "4").await;
    world.until_acknowledged().await;
    let mut entered: Vec<_> = subscriber.entries().iter().map(|note| note.event_id).collect();
    entered.sort_unstable();
    assert_eq!(entered, [FIRST, other], "the handler does not run for parked events");
    let letters = world.letters().await;
    assert_eq!(letters.len(), 3);
    assert_eq!(of(&letters, FIRST)["reason"], json!("rejected"));
    assert_eq!(of(&letters, second)["behind_event"], json!(FIRST));
    assert!([FIRST, second].map(|id| json!(id)).contains(&of(&letters, third)["behind_event"]));
    assert!(letters.iter().skip(1).all(|letter| letter["state"] == json!("parked")));
    // A duplicate of a dead letter adds no second one.
    world.publish(&opened(1, 0), FIRST, "5").await;
    world.publish(&opened(1, 1), second, "6").await;
    world.until_acknowledged().await;
    assert_eq!(world.letters().await.len(), 3);
    running.stop().await.unwrap();
}

#[tokio::test]
async fn an_undecodable_message_of_any_size_is_parked_intact() {
    let world = KvWorld::start().await;
    let running = world.run(service(always())).await;
    let mut small = message(&opened(1, 0), FIRST).unwrap();
    small.body = b"not json".to_vec();
    let mut large = message(&opened(2, 0), Uuid::from_u128(0xF2)).unwrap();
    large.body = vec![b'x'; 1_000_000];
    world.publish_raw(&small, "small").await;
    world.publish_raw(&large, "large").await;
    world.until_acknowledged().await;
    let letters = world.letters().await;
    assert_eq!(of(&letters, FIRST)["state"], json!("parked"));
    let parts = of(&letters, Uuid::from_u128(0xF2))["message"]["parts"].as_u64().unwrap();
    let mut whole = String::new();
    let entries = world.entries("dead_probe").await;
    for part in 0..parts {
        let key = format!("part.{}.send-note.{part}", Uuid::from_u128(0xF2));
        whole += entries.iter().find(|(entry, _)| *entry == key).unwrap().1.as_str().unwrap();
    }
    let whole: Value = serde_json::from_str(&whole).unwrap();
    assert_eq!(whole["payload"], json!(BASE64_STANDARD.encode(&large.body)));
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_panicking_handler_is_retried_and_then_dead_lettered() {
    let world = KvWorld::start().await;
    let subscriber = script(|_| Act::Panic);
    let running = world.run(service(subscriber.clone())).await;
    world.publish(&opened(1, 0), FIRST, "1").await;
    world.until_acknowledged().await;
    assert_eq!(subscriber.entries().len(), 3);
    let letters = world.letters().await;
    assert!(of(&letters, FIRST)["detail"].as_str().unwrap().contains("as scripted"), "{letters:?}");
    running.stop().await.unwrap();
}
