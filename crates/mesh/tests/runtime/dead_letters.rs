//! Tests dead-letter operations, requested over NATS as an operator would and run by live replicas. Each scenario runs against
//! both stores, except those in [`postgres`] and in [`crate::kv`].

/// Declares two tests for each scenario, one for each store.
macro_rules! on_both_stores {
    ($($scenario:ident),+ $(,)?) => {$(
        mod $scenario {
            use $crate::dead_letters::store::Store;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn postgres() {
                super::$scenario(Store::Postgres(&$crate::world::World::start().await)).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn buckets() {
                super::$scenario(Store::Buckets(&$crate::kv::world::KvWorld::start().await)).await;
            }
        }
    )+};
}

pub(crate) mod asking;
mod exact_set;
mod failing;
mod postgres;
mod redrive;
mod release;
pub(crate) mod store;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::probe::{Act, AnswerOpened};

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
