//! Parked deliveries are released automatically when their predecessor is resolved or their back-off ends.

use std::sync::Arc;

use sagamesh::{Failure, Handled, Received, Subscriber, Tx};
use tokio::sync::Notify;

use crate::fixtures::fault::run_until_dead_lettered;
use crate::probe::{Act, AnswerOpened, Opened, opened, service};
use crate::world::World;

/// Rejects the first event of a key, and blocks on the next until the test releases it.
struct Slow {
    is_at_work: Arc<Notify>,
    may_end: Arc<Notify>,
}

impl Subscriber for Slow {
    type Event = Opened;
    const NAME: &'static str = "slow";

    async fn handle(&self, _: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        if received.event.n == 1 {
            return Err(Failure::Reject(anyhow::anyhow!("not the first")));
        }
        self.is_at_work.notify_one();
        self.may_end.notified().await;
        Ok(Handled::Effect)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_subscriber_blocks_no_parked_delivery_of_another() {
    let world = World::start().await;
    let is_at_work = Arc::new(Notify::new());
    let may_end = Arc::new(Notify::new());
    let slow = Slow { is_at_work: Arc::clone(&is_at_work), may_end: Arc::clone(&may_end) };
    let quick = AnswerOpened::script(|received| if received.event.n == 1 { Act::Reject } else { Act::Answer });
    let running = world.run(service().subscribe(slow).subscribe(quick)).await;
    running.publish(&[opened(1, 1), opened(1, 2)]).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", 4).await;
    let way = "delete from mesh.dead_letter where reason = 'rejected' and subscriber = $1";
    sqlx::query(way).bind(Slow::NAME).execute(world.pool()).await.unwrap();
    is_at_work.notified().await;
    sqlx::query(way).bind(AnswerOpened::NAME).execute(world.pool()).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 1, "the slow one is still at work");
    may_end.notify_one();
    world.until_count("select count(*) from mesh.dead_letter", 0).await;
    running.stop().await.unwrap();
}

/// The database's clock was ahead when the delivery was parked, and has since been corrected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_time_beyond_the_longest_back_off_counts_as_due() {
    let world = World::start().await;
    let subscriber = AnswerOpened::script(|received| if received.event.n == 1 { Act::Reject } else { Act::Answer });
    let running = run_until_dead_lettered(&world, &subscriber, &[opened(1, 1), opened(1, 2)], 2).await;
    let ahead = "update mesh.dead_letter set retry_at = now() + interval '2 hours' where reason = 'behind'";
    sqlx::query(ahead).execute(world.pool()).await.unwrap();
    sqlx::query("delete from mesh.dead_letter where reason = 'rejected'").execute(world.pool()).await.unwrap();
    world.until_count("select count(*) from effect", 1).await;
    running.stop().await.unwrap();
}
