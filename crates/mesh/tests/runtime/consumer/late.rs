//! Metrics distinguish two kinds of out-of-order event: a duplicate, and a late event that closes a gap.

use envelope::headers::CE_SEQUENCE;
use sagamesh::testing::message;
use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use uuid::Uuid;

use crate::probe::{Opened, service};
use crate::world::World;

/// A subscriber whose name no other test uses, because metrics are shared by the whole process.
#[derive(Debug)]
struct NoteOrder;

impl Subscriber for NoteOrder {
    type Event = Opened;
    const NAME: &'static str = "note-order";

    async fn handle(&self, _: &mut Tx, _: Received<Opened>) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

#[tokio::test]
async fn duplicates_and_late_events_are_counted_separately() {
    let world = World::start().await;
    let running = world.run(service().subscribe(NoteOrder)).await;
    // Number 2 arrives late, once republished; number 3 is stored twice; number 4 is not for this subscriber.
    for (stored, number) in [(1, 1), (2, 3), (3, 3), (4, 5), (5, 2)] {
        let event = Opened { id: Uuid::from_u128(1), n: number };
        let mut raw = message(&event, Uuid::from_u128(number.into())).unwrap();
        raw.headers
            .iter_mut()
            .filter(|(name, _)| name == CE_SEQUENCE)
            .for_each(|line| line.1 = format!("{number:020}"));
        world.publish(&raw, &format!("copy {stored}")).await;
        world.until_acknowledged(stored).await;
    }
    let metrics = reqwest::get(format!("http://{}/metrics", running.address())).await.unwrap().text().await.unwrap();
    for counted in ["inbox_duplicates_total", "key_sequence_gap_total"] {
        let line = format!("{counted}{{subscriber=\"note-order\"}} 1");
        assert!(metrics.lines().any(|found| found == line), "{line} in\n{metrics}");
    }
    running.stop().await.unwrap();
}
