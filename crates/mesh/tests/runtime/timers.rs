//! A timer keeps ticking after a tick fails or panics, and loses no event.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::testing::TestBed;
use sagamesh::{Cause, Failure, Progress, Timer, Tx};
use uuid::Uuid;

use crate::probe::{Answered, service};
use crate::world::{World, database};

/// Panics, then fails, then publishes three events in consecutive ticks.
struct Troubled(AtomicU32);

impl Timer for Troubled {
    const NAME: &'static str = "troubled";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let tick = self.0.fetch_add(1, Ordering::SeqCst);
        let id = Uuid::from_u128(u128::from(tick) + 1);
        tx.continue_flow(Cause { event_id: id, correlation_id: id, hops: 0 });
        tx.publish(&Answered { id, n: tick })?;
        match tick {
            0 => panic!("as scripted"),
            1 => Err(anyhow::anyhow!("not yet").into()),
            2 | 3 => Ok(Progress::More),
            4 => Ok(Progress::Idle),
            _ => {
                tx.publish(&Answered { id: Uuid::from_u128(99), n: tick })?;
                Err(anyhow::anyhow!("only what is committed is published").into())
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timer_continues_after_a_tick_fails_or_panics() {
    let world = World::start().await;
    let running = world.run(service().every(Duration::from_millis(50), Troubled(AtomicU32::new(0)))).await;
    world.until_count("select count(*) from mesh.outbox_sent", 3).await;
    let bodies: Vec<String> =
        world.stored().await.into_iter().map(|message| String::from_utf8(message.body).unwrap()).collect();
    let numbers: Vec<bool> = (2..5).map(|n| bodies.iter().any(|body| body.contains(&format!("\"n\":{n}")))).collect();
    assert_eq!((bodies.len(), numbers), (3, vec![true; 3]), "{bodies:?}");
    running.stop().await.unwrap();
}

/// Names the same cause in every tick. It publishes its event, or else schedules it.
struct Forgetful(AtomicBool);

impl Timer for Forgetful {
    const NAME: &'static str = "forgetful";

    async fn tick(&self, tx: &mut Tx) -> Result<Progress, Failure> {
        let id = Uuid::from_u128(1);
        tx.continue_flow(Cause { event_id: id, correlation_id: id, hops: 0 });
        if self.0.load(Ordering::SeqCst) {
            tx.publish(&Answered { id, n: 1 })?;
        } else {
            tx.schedule(&Answered { id, n: 1 }, Duration::from_secs(60)).await?;
        }
        Ok(Progress::Idle)
    }
}

#[tokio::test]
async fn a_tick_that_reuses_a_cause_fails_instead_of_losing_its_event() {
    for first_publishes in [true, false] {
        let database = database().await;
        let bed = TestBed::new(service(), database.pool().clone());
        let timer = Arc::new(Forgetful(AtomicBool::new(first_publishes)));
        bed.tick(&timer).await.unwrap();
        for then_publishes in [true, false] {
            timer.0.store(then_publishes, Ordering::SeqCst);
            let failure = bed.tick(&timer).await.unwrap_err().to_string();
            assert!(failure.contains("an earlier tick"), "{failure}");
        }
    }
}
