//! Tests dead-letter operations, requested over NATS as an operator would and run by live replicas.

pub(crate) mod asking;
mod discard;
mod exact_set;
mod failing;
mod paced;
mod postponed;
mod redrive;
mod rehearsal;
mod release;
mod suspects;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mesh::testing::Running;
use uuid::Uuid;

use crate::probe::{Act, AnswerOpened, Opened, service};
use crate::world::World;

/// Event `n` of a key.
fn opened(key: u128, n: u32) -> Opened {
    Opened { id: Uuid::from_u128(key), n }
}

/// A fault that lasts until the test fixes it.
#[derive(Debug, Clone)]
struct Fault(Arc<AtomicBool>);

impl Fault {
    fn new() -> Self {
        Self(Arc::new(AtomicBool::new(true)))
    }

    fn fix(&self) {
        self.0.store(false, Ordering::SeqCst);
    }

    fn is_there(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    /// A subscriber that rejects the first event of each key until the fault is fixed.
    fn rejecting(&self) -> AnswerOpened {
        let fault = self.clone();
        AnswerOpened::script(
            move |received| {
                if fault.is_there() && received.event.n == 1 { Act::Reject } else { Act::Answer }
            },
        )
    }
}

/// Runs the service until these events are handled or dead-lettered.
async fn run_until_kept(world: &World, subscriber: &AnswerOpened, events: &[Opened], kept: i64) -> Running {
    let running = world.run(service().subscribe(subscriber.clone())).await;
    running.publish(events).await.unwrap();
    world.until_count("select count(*) from mesh.dead_letter", kept).await;
    let handled = i64::try_from(events.len()).unwrap() - kept;
    world.until_count("select count(*) from effect", handled).await;
    running
}

/// The effects recorded for a key, in commit order.
async fn effects(world: &World, key: u128) -> Vec<i64> {
    sqlx::query_scalar("select n from effect where key = $1 order by position")
        .bind(Uuid::from_u128(key))
        .fetch_all(world.pool())
        .await
        .unwrap()
}
