//! The health of the program beside a sidecar, which decides whether a request is sent and whether its failure uses an attempt.
//!
//! A request is never cut short, because a handler may block its program for as long as its timeout allows.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::BoxFuture;
use protocol::status::Versions;
use uuid::Uuid;

use crate::base::connections::PoolUse;
use crate::base::patience;
use crate::handler::failure::Failure;

/// A program hangs if it answers nothing for this long. One that is only busy blocks for less.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a suspect waits for another. With [`SILENCE_MAX`], it stays within the margin of an execution's timeout.
const TURN_WITHIN: Duration = Duration::from_secs(5);

/// The result of a health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// Its library says that it can work.
    Works,
    /// It answers, and says nothing about its health.
    Answers,
    /// Its library says why it cannot work.
    Unable(String),
    /// It refuses connections.
    Down(String),
    /// It answers nothing.
    Hangs,
}

impl Condition {
    /// Why the program can take no deliveries.
    pub(crate) fn problem(&self) -> Option<String> {
        match self {
            Self::Works | Self::Answers => None,
            Self::Unable(why) => Some(format!("the program cannot work: {why}")),
            Self::Down(why) => Some(why.clone()),
            Self::Hangs => Some(format!(
                "the program hangs, with no answer for {SILENCE_MAX:?}: restart it, and look for code that blocks it"
            )),
        }
    }

    /// The outage of a program that listens and cannot work. For one that is down, the request itself tells whether it has
    /// crashed the program.
    fn outage(&self) -> Option<Failure> {
        self.problem().filter(|_| !matches!(self, Self::Down(_))).map(|why| Failure::Outage(anyhow!(why)))
    }
}

/// Asks a program for its condition.
pub trait HealthCheck: Send + Sync {
    /// Waits for the answer without a limit.
    fn ask(&self) -> BoxFuture<'_, Condition>;

    /// The versions of the sidecar and of the program's library, for `meshctl doctor`.
    fn versions(&self) -> Option<Versions> {
        None
    }

    /// The library's pool according to its latest answer, if that has a limit.
    fn pool(&self) -> Option<PoolUse> {
        None
    }
}

/// The error of a request that has met its timeout.
#[derive(Debug, thiserror::Error)]
#[error("the program took longer than {0:?}")]
pub(crate) struct TimedOut(pub(crate) Duration);

/// The condition of a program, and its requests in flight.
pub struct ProgramHealth {
    check: Box<dyn HealthCheck>,
    state: Mutex<State>,
    /// Suspects take turns, so that an event which hangs the program uses up only its own attempts.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// `None` until the first check has ended.
    condition: Option<Condition>,
    /// The idempotency keys of the requests in flight.
    in_flight: Vec<Uuid>,
    /// Those that were in flight at the latest hang, and have not ended otherwise since.
    suspects: HashSet<Uuid>,
    /// How often the program has begun to hang.
    hangs: u64,
    /// How many requests the program has answered.
    answers: u64,
}

impl ProgramHealth {
    /// The health of the program that `check` asks.
    #[must_use]
    pub fn new(check: impl HealthCheck + 'static) -> Self {
        Self { check: Box::new(check), state: Mutex::default(), turn: tokio::sync::Mutex::default() }
    }

    /// Why the program can take no deliveries, according to the latest check.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.state().condition.as_ref()?.problem()
    }

    pub(crate) fn versions(&self) -> Option<Versions> {
        self.check.versions()
    }

    pub(crate) fn pool(&self) -> Option<PoolUse> {
        self.check.pool()
    }

    /// Whether the program hangs, and no handler within its timeout can be the reason.
    pub(crate) fn needs_restart(&self) -> bool {
        let state = self.state();
        state.condition == Some(Condition::Hangs) && state.in_flight.is_empty()
    }

    pub(crate) fn is_suspect(&self, key: Uuid) -> bool {
        self.state().suspects.contains(&key)
    }

    /// Checks the program, and keeps the result.
    pub(crate) async fn examine(&self) -> Condition {
        let answers = self.state().answers;
        let answered = tokio::time::timeout(patience::limit(SILENCE_MAX), self.check.ask()).await;
        let mut state = self.state();
        let condition =
            answered.unwrap_or(if state.answers == answers { Condition::Hangs } else { Condition::Answers });
        let before = state.condition.replace(condition.clone());
        if condition == Condition::Hangs && before != Some(Condition::Hangs) {
            state.hangs += 1;
            state.suspects = state.in_flight.iter().copied().collect();
        }
        condition
    }

    /// Runs the request for these idempotency keys, unless the program cannot work. A failure that the program's condition explains
    /// becomes an outage. The exception is a request that meets its second hang, which it has probably caused.
    pub(crate) async fn guard<T>(
        health: Option<&Self>,
        keys: &[Uuid],
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(health) = health else { return request.await };
        let is_suspect = keys.iter().any(|key| health.is_suspect(*key));
        let _turn = if is_suspect { Some(health.suspects_turn().await?) } else { None };
        if let Some(outage) = health.latest().await.outage() {
            return Err(outage);
        }
        let flight = Flight::begin(health, keys);
        let result = request.await;
        if matches!(result, Err(Failure::Outage(_))) {
            return result;
        }
        let has_timed_out = result.as_ref().is_err_and(|failure| failure.error().is::<TimedOut>());
        health.state().answers += u64::from(!has_timed_out);
        // A short timeout ends before a hang is known.
        let outage = if has_timed_out && !flight.has_met_hang() { health.examine().await.outage() } else { None };
        match result {
            Err(Failure::Retry(error)) if flight.has_met_hang() => Err(match is_suspect {
                true => Failure::Retry(error.context("the program has hung again during this event")),
                false => Failure::Outage(error.context("the program hangs")),
            }),
            result => {
                health.state().suspects.retain(|key| !keys.contains(key));
                outage.map_or(result, Err)
            }
        }
    }

    /// The result of the latest check. If there has been none, it makes one.
    pub(crate) async fn latest(&self) -> Condition {
        let known = self.state().condition.clone();
        match known {
            Some(condition) => condition,
            None => self.examine().await,
        }
    }

    async fn suspects_turn(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, Failure> {
        let turn = tokio::time::timeout(TURN_WITHIN, self.turn.lock()).await;
        turn.map_err(|_| Failure::Outage(anyhow!("the deliveries that met a hang of the program run one at a time")))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a request as in flight until it is dropped.
struct Flight<'a> {
    health: &'a ProgramHealth,
    keys: &'a [Uuid],
    hangs_before: u64,
}

impl<'a> Flight<'a> {
    fn begin(health: &'a ProgramHealth, keys: &'a [Uuid]) -> Self {
        let mut state = health.state();
        state.in_flight.extend(keys);
        Self { health, keys, hangs_before: state.hangs }
    }

    fn has_met_hang(&self) -> bool {
        self.health.state().hangs != self.hangs_before
    }
}

impl Drop for Flight<'_> {
    fn drop(&mut self) {
        self.health.state().in_flight.retain(|key| !self.keys.contains(key));
    }
}

#[cfg(test)]
mod tests;
