//! The redrive engine, which serves both stores.
//!
//! Each process has two tasks. One works on [`jobs`]: the redrives and discards that operators request, which the API and the
//! storage call operations. The other starts the automatic [`retries`] of parked deliveries. Both [`rerun`] dead letters. The
//! store decides how a dead letter is claimed and how its outcome is recorded, and so what a crash can repeat.

pub(super) mod jobs;
pub(super) mod rerun;
pub(super) mod retries;

use std::collections::HashSet;
use std::time::Duration;

use futures_util::TryFutureExt;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::base::clock::jittered;
use crate::base::context::ServiceContext;
use crate::base::pending::Pending;
use crate::delivery::{Delivery, Inbox, Registry};

/// The polling interval for new work. Polling is needed because other replicas accept requests too.
pub(super) const POLL: Duration = Duration::from_secs(1);

/// Runs dead letters through the handlers and the delivery path of the consumer.
pub(crate) struct Engine<I: Inbox> {
    pub(super) registry: Registry<I::Context>,
    pub(super) delivery: Delivery<I>,
    /// Notified when a job has been recorded.
    requested: Notify,
}

/// The result of trying to run a dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    Outcome(LetterOutcome),
    /// It did not begin, because it is in use elsewhere. It must be tried again.
    Busy,
    /// Its attempt was counted, and has no result yet. It must be tried again, as the same attempt.
    Unended,
}

/// The outcome for one dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LetterOutcome {
    Redriven,
    Discarded,
    /// Nothing was left to do.
    Settled,
    Failed {
        detail: String,
        signature: String,
    },
    /// An earlier dead letter of its key must go first.
    Waits(String),
    /// Its handler, a pause or a rate limit has put it off until an automatic retry.
    Postponed {
        why: String,
        delay: Duration,
    },
    Refused(String),
}

impl LetterOutcome {
    pub(super) fn behind(event: Uuid) -> Self {
        Self::Waits(format!("{event} of the same key is still dead-lettered"))
    }

    /// The name under which it is stored and reported.
    pub(super) const fn code(&self) -> &'static str {
        match self {
            Self::Redriven => "redriven",
            Self::Discarded => "discarded",
            Self::Settled => "settled",
            Self::Failed { .. } => "failed",
            Self::Waits(_) | Self::Postponed { .. } => "waits",
            Self::Refused(_) => "refused",
        }
    }

    /// Why the dead letter remains, if that was not the aim.
    pub(super) fn detail(&self) -> Option<&str> {
        match self {
            Self::Redriven | Self::Discarded | Self::Settled => None,
            Self::Failed { detail, .. } | Self::Waits(detail) | Self::Refused(detail) => Some(detail),
            Self::Postponed { why, .. } => Some(why),
        }
    }
}

impl From<LetterOutcome> for End {
    fn from(outcome: LetterOutcome) -> Self {
        Self::Outcome(outcome)
    }
}

impl<I: Inbox> Engine<I> {
    pub(super) fn new(registry: Registry<I::Context>, delivery: Delivery<I>) -> Self {
        Self { registry, delivery, requested: Notify::new() }
    }

    pub(super) fn context(&self) -> &ServiceContext {
        &self.delivery.context
    }

    /// The subscribers of this build.
    pub(super) fn subscribers(&self) -> HashSet<&'static str> {
        self.registry.iter().map(|subscriber| subscriber.name()).collect()
    }

    /// The outcome of a dead letter whose subscriber this build lacks.
    pub(super) fn no_subscriber(&self, name: &str) -> LetterOutcome {
        LetterOutcome::Refused(format!("{} has no subscriber `{name}`", self.context().build))
    }

    /// Wakes both tasks to look for work.
    pub(super) fn wake(&self) {
        self.requested.notify_one();
        self.wake_retries();
    }

    /// Reports that a dead letter no longer blocks its key.
    pub(super) fn wake_retries(&self) {
        self.delivery.pacing.released.notify_one();
    }

    /// An error yields the default value, so that the caller pauses before it polls again.
    pub(super) async fn run_and_record_health<T: Default, E: Into<anyhow::Error>>(
        &self,
        task: &'static str,
        work: impl Future<Output = Result<T, E>>,
    ) -> T {
        let ended = self.context().links.bound(work.err_into::<anyhow::Error>()).await;
        self.context().background.record(task, ended).unwrap_or_default()
    }

    async fn wait_for_work(
        &self,
        task: &str,
        has_work: fn(&Pending) -> bool,
        woken: &Notify,
        soft: &CancellationToken,
    ) {
        let context = self.context();
        tokio::select! {
            () = context.until_work(task, jittered(POLL, &*context.clock), has_work) => {}
            () = woken.notified() => {}
            () = soft.cancelled() => {}
        }
    }
}
