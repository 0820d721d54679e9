//! A background task that panics stops its process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sagamesh::clock::{Clock, System};
use sagamesh::config::RelayMode;
use sagamesh::testing::Running;
use sagamesh_testkit::wait;

use crate::probe::service;
use crate::world::{PATIENCE, World};

/// A clock that, once armed, panics in the next task that draws a random delay.
#[derive(Debug, Default)]
struct Trap(AtomicBool);

impl Clock for Trap {
    fn now(&self) -> envelope::Timestamp {
        System.now()
    }

    fn draw_id(&self) -> uuid::Uuid {
        System.draw_id()
    }

    fn random(&self) -> f64 {
        assert!(!self.0.swap(false, Ordering::SeqCst), "as scripted");
        System.random()
    }
}

/// Runs without a relay or consumer, whose failures would be noticed anyway because events stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_background_task_that_panics_stops_the_process() {
    let world = World::start().await;
    let trap = Arc::new(Trap::default());
    let mut config = world.config();
    config.relay = RelayMode::Off;
    let running = Running::start(service().clock(trap.clone()), config).await.unwrap();
    let live = format!("http://{}/livez", running.address());
    reqwest::get(&live).await.unwrap();
    trap.0.store(true, Ordering::SeqCst);
    wait::until("its end", PATIENCE, || async { reqwest::get(&live).await.err().ok_or("it answers") }).await.unwrap();
}
