//! A flow may go on for ever by scheduling its next round, as long as time passes between the rounds.

use std::time::Duration;

use mesh::prelude::*;
use mesh::testing::TestBed;
use mesh::{ParkReason, Verdict};
use time::macros::datetime;
use uuid::Uuid;

use crate::probe::{Opened, service};
use crate::world::{World, database};

const MONTH: Duration = Duration::from_secs(30 * 86_400);
pub(crate) const FIRST: Opened = Opened { id: Uuid::from_u128(1), n: 0 };

/// Renews up to the round `last`. `due` says when a round is due; without a time it is published at once.
pub(crate) struct Renew {
    pub(crate) last: u32,
    pub(crate) due: fn(u32) -> Option<Due>,
}

impl Subscriber for Renew {
    type Event = Opened;
    const NAME: &'static str = "renew";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let next = Opened { n: received.event.n + 1, ..received.event };
        match (self.due)(next.n) {
            _ if next.n > self.last => return Ok(Handled::NoEffect("ended")),
            Some(due) => tx.schedule(&next, due).await?,
            None => tx.publish(&next)?,
        };
        Ok(Handled::Effect)
    }
}

async fn begin(renew: Renew) -> (testkit::TestDatabase, TestBed) {
    let database = database().await;
    let bed = TestBed::new(service().subscribe(renew), database.pool().clone());
    bed.deliver(&FIRST).await.unwrap();
    (database, bed)
}

#[tokio::test]
async fn a_subscription_renews_a_thousand_times() {
    let (_database, bed) = begin(Renew { last: u32::MAX, due: |_| Some(MONTH.into()) }).await;
    assert_eq!(bed.advance(MONTH / 2).await.unwrap(), []);
    assert_eq!(bed.advance(MONTH * 999 + MONTH / 2).await.unwrap(), vec![("renew", Verdict::Handled); 1_000]);
    let renewals = bed.published::<Opened>().await.unwrap();
    for ((before, _), (next, _)) in renewals.iter().zip(&renewals[1..]) {
        assert_eq!((next.correlation_id, next.causation_id, next.hops), (FIRST.id, Some(before.id), 1));
        assert_eq!(next.time.as_offset() - before.time.as_offset(), MONTH);
    }
}

#[tokio::test]
async fn a_cycle_in_which_no_time_passes_is_parked_as_a_loop() {
    let loops: [fn(u32) -> Option<Due>; 3] =
        [|_| None, |_| Some(Duration::ZERO.into()), |_| Some(datetime!(2020-01-01 0:00 UTC).into())];
    for due in loops {
        let (_database, bed) = begin(Renew { last: 100, due }).await;
        let verdicts = bed.advance(MONTH).await.unwrap();
        assert_eq!(verdicts[31..], [("renew", Verdict::Parked(ParkReason::Loop))]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overdue_renewals_catch_up_beyond_the_hop_limit() {
    let world = World::start().await;
    // Only every eighth event is scheduled, so the due time has to pass through the others.
    let due = |n: u32| n.is_multiple_of(8).then(|| (datetime!(2020-01-01 0:00 UTC) + MONTH * n).into());
    let running = world.run(service().subscribe(Renew { last: 40, due })).await;
    running.publish(&[FIRST]).await.unwrap();
    world.until_count("select count(*) from mesh.inbox", 41).await;
    assert_eq!(world.stored().await[39].header("ce-duetime"), "2022-08-18T00:00:00.000Z", "960 days later");
    running.stop().await.unwrap();
}
