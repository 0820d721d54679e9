//! Tells the user what a long run is doing, and tells the search that the user has interrupted it.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cli_base::output::say;
use tokio::time::{Instant, MissedTickBehavior};

const PRINT_EVERY: Duration = Duration::from_secs(3);

/// The state of a run, shared by the search, the task that prints it, and the task that waits for a signal.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    activity: Arc<Mutex<String>>,
    steps_run: Arc<AtomicU64>,
    is_interrupted: Arc<AtomicBool>,
}

impl Status {
    /// Says what the run is doing now.
    pub(crate) fn set(&self, activity: impl Display) {
        *self.activity.lock().unwrap_or_else(PoisonError::into_inner) = activity.to_string();
    }

    pub(crate) fn count_step(&self) {
        self.steps_run.fetch_add(1, Ordering::Relaxed);
    }

    /// Prints the activity every few seconds, for ever. The lines are plain, so that they also reach a file or the log of a CI job.
    pub(crate) async fn keep_printing(self) {
        let begun = Instant::now();
        let mut ticks = tokio::time::interval_at(begun + PRINT_EVERY, PRINT_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let activity = self.activity.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let steps = match self.steps_run.load(Ordering::Relaxed) {
                0 => String::new(),
                count => format!("; steps run: {count}"),
            };
            say(format_args!("{:>4} s  {activity}{steps}", begun.elapsed().as_secs()));
        }
    }

    /// Asks the search to end at its next step.
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed)
    }
}
