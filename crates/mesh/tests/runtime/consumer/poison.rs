//! Tests undecodable messages among valid ones.

use envelope::{Event, RawMessage};
use sagamesh::testing::message;
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::probe::{AnswerOpened, Opened, service};
use crate::world::World;

fn raw_event(key: u128) -> RawMessage {
    message(&Opened { id: Uuid::from_u128(key), n: 1 }, Uuid::from_u128(key << 64)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn poison_is_parked_with_its_bytes_and_other_events_are_handled() {
    let world = World::start().await;
    let running = world.run(service().subscribe(AnswerOpened::always())).await;
    let poison = [
        RawMessage { headers: Vec::new(), ..raw_event(101) },
        RawMessage { body: b"\xff\x00 no json".to_vec(), ..raw_event(102) },
        RawMessage { body: Vec::new(), ..raw_event(103) },
        RawMessage { body: vec![b'['; 60_000], ..raw_event(104) },
        RawMessage { subject: "evt.probe.opened.v1.64".to_owned(), ..raw_event(105) },
        RawMessage { subject: "evt.nonsense".to_owned(), ..raw_event(106) },
        RawMessage { headers: vec![("ce-id".to_owned(), "\u{e4}\u{1f980}".to_owned())], ..raw_event(107) },
    ];
    for (n, message) in poison.iter().enumerate() {
        world.publish(&raw_event(n as u128 + 1), &format!("good-{n}")).await;
        world.publish(message, &format!("bad-{n}")).await;
    }
    world.until_count("select count(*) from effect", 7).await;
    world.until_count("select count(*) from mesh.dead_letter where state = 'parked'", 7).await;
    let kept: Vec<(String, Vec<u8>)> =
        sqlx::query_as("select subject, payload from mesh.dead_letter order by stream_sequence")
            .fetch_all(world.pool())
            .await
            .unwrap();
    let sent: Vec<(String, Vec<u8>)> =
        poison.iter().map(|message| (message.subject.clone(), message.body.clone())).collect();
    assert_eq!(kept, sent);
    world.until_acknowledged(14 + 7).await;
    running.stop().await.unwrap();
}

/// The same event, with a bug in its deserialization.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "Opened", into = "Opened")]
struct Fragile(Opened);

impl From<Opened> for Fragile {
    fn from(opened: Opened) -> Self {
        assert_ne!(opened.n, 13, "a simulated bug");
        Self(opened)
    }
}

impl From<Fragile> for Opened {
    fn from(fragile: Fragile) -> Self {
        fragile.0
    }
}

impl Event for Fragile {
    const DOMAIN: &'static str = Opened::DOMAIN;
    const NAME: &'static str = Opened::NAME;
    const MAJOR: u16 = Opened::MAJOR;
    const REVISION: u16 = Opened::REVISION;

    fn key(&self) -> String {
        self.0.key()
    }
}

struct ReadFragile;

impl Subscriber for ReadFragile {
    type Event = Fragile;
    const NAME: &'static str = "read-fragile";

    async fn handle(&self, _: &mut Tx, _: Received<Fragile>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }

    fn policy(&self) -> sagamesh::Policy {
        sagamesh::Policy { attempts_max: 2, ..sagamesh::Policy::default() }
    }
}

#[tokio::test]
async fn a_panic_in_decoding_uses_attempts_and_blocks_its_key() {
    let world = World::start().await;
    let running = world.run(service().subscribe(ReadFragile)).await;
    running.publish(&[13, 14].map(|n| Opened { id: Uuid::from_u128(1), n })).await.unwrap();
    world
        .until_count("select count(*) from mesh.dead_letter where reason = 'attempts_exhausted' and attempts = 2", 1)
        .await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'behind'", 1).await;
    running.stop().await.unwrap();
}
