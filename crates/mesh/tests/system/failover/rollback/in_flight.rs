//! Deliveries in flight during a failover neither delay recovery nor hide a loss.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use async_nats::jetstream::AckKind;
use sagamesh::testing::Running;
use sagamesh::{Call, CallSubscriber, Failure, Handled, Policy, Received, Tx};
use sagamesh_testkit::wait;
use tokio::sync::Semaphore;

use super::{Bed, LETTERS, NOTICED, pull};
use crate::failover::until_status;
use crate::failover::wallet::{BALANCE, bill, deposit, open, start, wallet};
use crate::probe::Opened;
use crate::world::PATIENCE;

const CALLED: &str = "select count(*) from mesh.inbox where subscriber = 'slow'";

/// Makes three calls at a time, and none returns until the test opens the gate.
#[derive(Clone)]
struct Slow {
    gate: Arc<Semaphore>,
    attempts: Arc<Mutex<Vec<u32>>>,
}

impl CallSubscriber for Slow {
    type Event = Opened;
    type Output = ();
    const NAME: &'static str = "slow";

    fn policy(&self) -> Policy {
        Policy { timeout: 2 * PATIENCE, ..Policy::default() }
    }

    fn concurrency(&self) -> NonZeroUsize {
        NonZeroUsize::new(3).unwrap()
    }

    async fn call(&self, call: Call, _: &Received<Opened>) -> Result<(), Failure> {
        self.attempts.lock().unwrap().push(call.attempt);
        drop(self.gate.acquire().await?);
        Ok(())
    }

    async fn record(&self, _: &mut Tx, _: Received<Opened>, (): ()) -> Result<Handled, Failure> {
        Ok(Handled::Effect)
    }
}

impl Slow {
    async fn start() -> (Self, Bed, Running) {
        let slow = Self { gate: Arc::new(Semaphore::new(0)), attempts: Arc::default() };
        let (bed, running) = Bed::with(wallet().subscribe_call(slow.clone()), |_| {}).await;
        (slow, bed, running)
    }

    /// Sends twelve requests, whose events start three calls and leave nine waiting.
    async fn fill(&self, bed: &Bed, running: &Running) {
        for key in 0..12 {
            assert_eq!(open(running, &format!("key-{key}")).await.0, 200);
        }
        bed.world.until_published().await;
        wait::until("the calls", PATIENCE, || async {
            let pending = super::consumer(&bed.world).await.cached_info().num_ack_pending;
            let state = (self.attempts.lock().unwrap().len(), pending);
            if state == (3, 12) { Ok(()) } else { Err(format!("{state:?}")) }
        })
        .await
        .unwrap();
    }

    fn first_attempts(&self) -> usize {
        self.attempts.lock().unwrap().iter().filter(|attempt| **attempt == 1).count()
    }
}

#[tokio::test]
async fn a_promotion_without_loss_waits_for_no_call_in_flight() {
    let (slow, bed, running) = Slow::start().await;
    slow.fill(&bed, &running).await;

    bed.fail_over(bed.lagging().await).await;

    until_status(running.address(), "/readyz", 200).await;
    assert_eq!(open(&running, "after").await.0, 200);
    bill(&bed.world, 1, 300).await;
    bed.world.until_count(BALANCE, 1_000).await;
    assert_eq!(bed.world.count(CALLED).await, 0);
    slow.gate.add_permits(3);
    bed.world.until_count(CALLED, 13).await;
    assert_eq!((bed.world.count(NOTICED).await, bed.world.count(LETTERS).await), (0, 0));
    assert_eq!(slow.first_attempts(), 3 + 1, "the database might have lost the count of the nine");
    running.stop().await.unwrap();
}

#[tokio::test]
async fn after_a_loss_the_backlog_of_calls_is_left_to_the_consumer() {
    let (slow, bed, running) = Slow::start().await;
    deposit(&bed.world, 10).await;
    let replica = bed.lagging().await;
    slow.fill(&bed, &running).await;
    bill(&bed.world, 1, 210).await;
    bed.world.until_count("select count(*) from mesh.outbox_sent", 13).await;

    bed.fail_over(replica).await;

    assert_eq!(bed.world.count("select lost_events from mesh.history").await, 13);
    assert_eq!((bed.world.count(BALANCE).await, bed.world.count(CALLED).await), (1_000, 0));
    until_status(running.address(), "/readyz", 200).await;
    slow.gate.add_permits(3);
    bed.world.until_count(CALLED, 12).await;
    assert_eq!((slow.first_attempts(), bed.world.count(LETTERS).await), (3, 0));
    running.stop().await.unwrap();
}

#[tokio::test]
async fn a_lost_delivery_hidden_by_one_in_flight_is_redone_after_the_ack_floor() {
    let (bed, running) = Bed::start().await;
    running.stop().await.unwrap();
    bill(&bed.world, 1, 0).await;
    bill(&bed.world, 2, 0).await;
    // The state after a process dies with the primary: the first is committed but not acknowledged, the second the reverse.
    let messages = pull(&bed.world, 2).await;
    let claim = sqlx::query("insert into mesh.inbox (event_id, subscriber) values ($1, 'pay')");
    claim.bind(bed.world.stored().await[0].id()).execute(bed.world.pool()).await.unwrap();
    messages[0].ack_with(AckKind::Nak(None)).await.unwrap();
    messages[1].double_ack().await.unwrap();
    bed.postgres.fail_over(bed.lagging().await).await.unwrap();

    let running = start(&bed.world).await;

    bed.world.until_count("select count(*) from effect", 1).await;
    assert_eq!(bed.world.count("select lost_deliveries from mesh.history").await, 1);
    bed.world.until_count("select count(checkpoint ->> 'unconfirmed') from mesh.history", 0).await;
    running.stop().await.unwrap();
}
