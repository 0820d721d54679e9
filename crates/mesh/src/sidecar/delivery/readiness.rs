//! Keeps a sidecar unready while its program cannot work, so that a rollout of a broken program stops at its first pod.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::base::context::ServiceContext;
use crate::base::lifecycle::{Check, Lifecycle};
use crate::sidecar::handler::health::{Condition, ProgramHealth};

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The interval while the program does not listen, which a start waits for.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// The interval while it cannot work. Each check may cost it a connection to its database.
const ASK_AGAIN_EVERY: Duration = Duration::from_millis(500);

/// Adds the check `program`.
pub(crate) fn watch(health: Arc<ProgramHealth>, context: &Arc<ServiceContext>, lifecycle: &Lifecycle) {
    context.awaits_program.store(true, Ordering::Relaxed);
    lifecycle.readiness().with_program();
    lifecycle.readiness().set_versions(health.versions());
    let checking = check(health, Arc::clone(context), lifecycle.clone());
    lifecycle.spawn_essential("program", lifecycle.soft().clone().run_until_cancelled_owned(checking));
}

/// Waits until the program can take deliveries.
pub(crate) async fn until_working(health: &ProgramHealth, within: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + within;
    while let Some(why) = health.examine().await.problem() {
        anyhow::ensure!(Instant::now() < deadline, "{why}; its own log may say why it has not started in {within:?}");
        tokio::time::sleep(ASK_AGAIN_EVERY).await;
    }
    Ok(())
}

async fn check(health: Arc<ProgramHealth>, context: Arc<ServiceContext>, lifecycle: Lifecycle) {
    let readiness = lifecycle.readiness();
    let mut was_down = false;
    loop {
        let condition = health.examine().await;
        // The check has failed all along, so the log would only say that the program does not listen.
        if was_down && let Condition::Unable(why) = &condition {
            tracing::warn!(why, "the program listens, and cannot work");
        }
        was_down = matches!(condition, Condition::Down(_));
        readiness.set_versions(health.versions());
        match condition.problem() {
            Some(why) => readiness.fails(Check::Program, why),
            None => {
                context.awaits_program.store(false, Ordering::Relaxed);
                readiness.holds(Check::Program);
            }
        }
        readiness.set_program_needs_restart(health.needs_restart());
        let pause = match condition {
            Condition::Works | Condition::Answers => CHECK_EVERY,
            Condition::Unable(_) => ASK_AGAIN_EVERY,
            Condition::Down(_) | Condition::Hangs => RETRY_EVERY,
        };
        tokio::time::sleep(pause).await;
    }
}
