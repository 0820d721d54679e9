//! Pauses deliveries while the database or another dependency is unavailable, so that an outage uses up no attempts. One probe
//! per second checks for recovery, instead of every waiting message.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::base::clock::{SharedClock, jittered};
use crate::base::patience;
use crate::delivery::{ErasedSubscriber, Inbox, Outage, Registry};
use crate::handler::failure::text_of;

/// The interval between probes. Jitter shortens it by up to half, so a replica probes once or twice per second.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// An outage that lasts this long is more than a restart of the dependency.
const LASTING_AFTER: Duration = Duration::from_secs(3);

/// Whether deliveries may run.
#[derive(Debug)]
pub(super) struct Gate {
    closed_at: watch::Sender<Option<Instant>>,
}

impl Gate {
    pub(super) fn new() -> Self {
        Self { closed_at: watch::Sender::new(None) }
    }

    pub(super) fn is_open(&self) -> bool {
        self.closed_at.borrow().is_none()
    }

    pub(super) fn is_outage_lasting(&self) -> bool {
        self.closed_at.borrow().is_some_and(|at| at.elapsed() >= LASTING_AFTER)
    }

    /// Closes the gate. Returns true if it was open, in which case the caller starts the probe.
    pub(super) fn close(&self) -> bool {
        self.closed_at.send_if_modified(|at| at.replace(at.unwrap_or_else(Instant::now)).is_none())
    }

    pub(super) async fn opened(&self) {
        let _ = self.closed_at.subscribe().wait_for(Option::is_none).await;
    }

    /// Probes until every dependency is available, then opens the gate.
    pub(super) async fn probe<I: Inbox>(
        &self,
        inbox: &I,
        registry: &Registry<I::Context>,
        clock: &SharedClock,
        stop: &CancellationToken,
    ) {
        while !stop.is_cancelled() {
            tokio::select! {
                () = tokio::time::sleep(jittered(PROBE_EVERY, &**clock)) => {}
                () = stop.cancelled() => return,
            }
            // The probe is not cancelled on shutdown; the pool's own timeout ends it. This task is unsupervised, so catch
            // panics: otherwise the gate would stay closed.
            let answered = AssertUnwindSafe(probe_all(inbox, registry)).catch_unwind().await;
            match answered.unwrap_or_else(|_| Err(Outage("the probe panicked".to_owned()))) {
                Ok(()) => {
                    tracing::info!("deliveries resumed: all dependencies are available");
                    self.closed_at.send_replace(None);
                    return;
                }
                Err(why) => tracing::warn!(%why, "deliveries paused: a dependency is unavailable"),
            }
        }
    }
}

async fn probe_all<I: Inbox>(inbox: &I, registry: &Registry<I::Context>) -> Result<(), Outage> {
    inbox.probe().await?;
    for subscriber in registry.iter() {
        answers(Arc::clone(subscriber)).await?;
    }
    Ok(())
}

/// Runs a subscriber's probe in its own task, so that a panic or a hang counts as a failed probe and probing continues.
async fn answers<Context: 'static>(subscriber: Arc<dyn ErasedSubscriber<Context>>) -> Result<(), Outage> {
    let name = subscriber.name();
    let timeout = subscriber.policy().timeout;
    let outage = move |error: anyhow::Error| Outage(format!("{name}: {}", text_of(&error)));
    let mut task = tokio::spawn(async move { subscriber.probe().await.map_err(outage) });
    match tokio::time::timeout(patience::limit(timeout), &mut task).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => Err(Outage(format!("{name}: {error}"))),
        Err(_) => {
            task.abort();
            Err(Outage(format!("{name}: no answer within {timeout:?}")))
        }
    }
}
