//! While an external dependency is unavailable, deliveries pause, use no attempts, and do not flood it with calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use sagamesh::{Failure, Handled, Policy, Received, Subscriber, Tx};
use sagamesh_testkit::wait;
use uuid::Uuid;

use crate::probe::{Opened, service};
use crate::world::{PATIENCE, World};

/// Calls a gateway for every event.
#[derive(Debug, Clone, Default)]
struct CallGateway {
    gateway: Arc<Gateway>,
}

#[derive(Debug, Default)]
struct Gateway {
    is_up: AtomicBool,
    calls: AtomicU32,
    probes: AtomicU32,
    /// The number of calls after a first attempt.
    counted: AtomicU32,
}

impl Subscriber for CallGateway {
    type Event = Opened;
    const NAME: &'static str = "call-gateway";

    fn policy(&self) -> Policy {
        // Only the second probe, which hangs, gets a short timeout. A delivery that exceeded it would use an attempt.
        match self.gateway.probes.load(Ordering::Relaxed) {
            1 => Policy { timeout: Duration::from_secs(1), ..Policy::default() },
            _ => Policy::default(),
        }
    }

    async fn handle(&self, _: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        self.gateway.calls.fetch_add(1, Ordering::Relaxed);
        if received.attempt > 1 {
            self.gateway.counted.fetch_add(1, Ordering::Relaxed);
        }
        match self.gateway.is_up.load(Ordering::Relaxed) {
            true => Ok(Handled::Effect),
            false => Err(Failure::Outage(anyhow::anyhow!("nobody answers"))),
        }
    }

    async fn probe(&self) -> anyhow::Result<()> {
        match self.gateway.probes.fetch_add(1, Ordering::Relaxed) {
            0 => panic!("a simulated bug"),
            1 => std::future::pending().await,
            _ => {}
        }
        anyhow::ensure!(self.gateway.is_up.load(Ordering::Relaxed), "nobody answers");
        Ok(())
    }
}

#[tokio::test]
async fn a_dependency_outage_pauses_deliveries_and_uses_no_attempt() {
    let world = World::start().await;
    let subscriber = CallGateway::default();
    let gateway = Arc::clone(&subscriber.gateway);
    let running = world.run(service().subscribe(subscriber)).await;
    let events: Vec<_> = (0..40).map(|n| Opened { id: Uuid::from_u128(u128::from(n) + 1), n }).collect();
    running.publish(&events).await.unwrap();
    wait::until("four probes", PATIENCE, || async {
        match gateway.probes.load(Ordering::Relaxed) {
            probes if probes >= 4 => Ok(()),
            probes => Err(format!("{probes} probes")),
        }
    })
    .await
    .unwrap();
    let called = gateway.calls.load(Ordering::Relaxed);
    // Before an outage shows, a delivery may run in a batch, in its rerun with savepoints, and alone.
    assert!(called <= 3 * 40, "nothing is delivered until the gateway answers: {called} calls");
    gateway.is_up.store(true, Ordering::Relaxed);
    world.until_count("select count(*) from mesh.inbox", 40).await;
    assert_eq!(gateway.counted.load(Ordering::Relaxed), 0, "an outage uses up no attempt");
    assert_eq!(world.count("select count(*) from mesh.delivery_attempt").await, 0);
    assert_eq!(world.count("select count(*) from mesh.dead_letter").await, 0);
    running.stop().await.unwrap();
}
