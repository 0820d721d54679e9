//! A flow may go on for ever by scheduling its next round, as long as time passes between the rounds.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::{ParkReason, Verdict};
use time::macros::datetime;

use crate::fixtures::schedules::{FIRST, MONTH, Renew, begin};
use crate::probe::service;
use crate::world::World;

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
