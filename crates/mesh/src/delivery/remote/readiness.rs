//! Keeps a sidecar unready while its program does not listen, so that a rollout of a broken program stops at its first pod.

use std::sync::Arc;
use std::time::Duration;

use crate::base::lifecycle::{Check, Lifecycle};
use crate::base::patience;
use crate::delivery::{ErasedSubscriber, Outage, Registry};

const PROBE_EVERY: Duration = Duration::from_secs(2);
/// The interval while the program does not listen, which a start waits for.
const RETRY_EVERY: Duration = Duration::from_millis(100);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Adds the check `program`, if a subscriber posts to the service's own program.
pub(crate) fn watch<Context: 'static>(registry: &Registry<Context>, lifecycle: &Lifecycle) {
    let Some(subscriber) = registry.iter().find(|subscriber| subscriber.posts_to_own_program()) else { return };
    lifecycle.readiness().with_program();
    let probing = probe(Arc::clone(subscriber), lifecycle.clone());
    lifecycle.spawn_essential("program", lifecycle.soft().clone().run_until_cancelled_owned(probing));
}

async fn probe<Context: 'static>(subscriber: Arc<dyn ErasedSubscriber<Context>>, lifecycle: Lifecycle) {
    loop {
        let answer = tokio::time::timeout(patience::limit(ANSWER_WITHIN), subscriber.probe()).await;
        let pause = match answer.unwrap_or_else(|_| Err(Outage("the program accepts no connection".to_owned()))) {
            Ok(()) => {
                lifecycle.readiness().holds(Check::Program);
                PROBE_EVERY
            }
            Err(Outage(why)) => {
                lifecycle.readiness().fails(Check::Program, why);
                RETRY_EVERY
            }
        };
        tokio::time::sleep(pause).await;
    }
}
