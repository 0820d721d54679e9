//! Readiness checks: whether a process may receive traffic, and if not, why.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::gap::Gap;
use protocol::status::{CheckReport, Report, Versions};
use tokio::time::Instant;

use crate::base::metrics;

/// The name of the check that fails while the service may have missed events.
const GAP: &str = "gap";

/// The name of the check that fails while the database has no connection left for the relay.
const RELAY: &str = "relay";

/// How long one such refusal counts. The relay tries again sooner, unless it has no need to, as in a broker outage.
const RELAY_REFUSAL_VALID_FOR: Duration = Duration::from_secs(30);

/// Something that must hold before traffic is sent to a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Check {
    /// The tables are at least as new as the build needs.
    Schema,
    /// The database answers.
    Database,
    /// NATS answers.
    Broker,
    /// The buckets of a service without a database exist and match `nats/`.
    Buckets,
    /// The durable consumer exists and matches `nats/`. Always passes for a service without subscribers.
    Consumer,
    /// The program behind a sidecar answers, and can work.
    Program,
}

impl Check {
    const ALL: [Self; 6] = [Self::Schema, Self::Database, Self::Broker, Self::Buckets, Self::Consumer, Self::Program];

    const fn name(self) -> &'static str {
        match self {
            Self::Schema => "schema",
            Self::Database => "database",
            Self::Broker => "broker",
            Self::Buckets => "buckets",
            Self::Consumer => "consumer",
            Self::Program => "program",
        }
    }

    /// How long a check that passed before may fail until the process becomes unready. Without the broker, a process can still
    /// serve requests, because events go to the outbox. All replicas are affected alike, so refusing traffic would only add an
    /// HTTP outage to the broker's.
    const fn grace(self) -> Duration {
        match self {
            Self::Schema | Self::Database | Self::Program => Duration::ZERO,
            Self::Broker | Self::Buckets | Self::Consumer => Duration::MAX,
        }
    }

    /// How long a pass stays valid. The task that probes the database and the broker every few seconds may itself hang on them.
    const fn valid_for(self) -> Option<Duration> {
        match self {
            Self::Database => Some(Duration::from_secs(30)),
            Self::Schema | Self::Broker | Self::Buckets | Self::Consumer | Self::Program => None,
        }
    }
}

/// The state of every check. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readiness(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    draining: bool,
    /// JetStream cannot be reached, as opposed to a server that refuses this process.
    is_broker_down: bool,
    /// Why the database, which lacks some of the service's work, cannot be used yet.
    recovery: Option<String>,
    /// The events that the service may have missed. It stays ready, since only its deliveries wait.
    gap: Option<Gap>,
    /// When and why the relay was last refused a connection, unless it has had one since.
    relay_refusal: Option<(Instant, String)>,
    /// The program behind a sidecar hangs.
    program_needs_restart: bool,
    /// Those of a sidecar and its program's library, as of the latest check of the program.
    versions: Option<Versions>,
    /// In the order of [`Check::ALL`].
    checks: [CheckState; Check::ALL.len()],
}

impl Default for State {
    /// The checks of a service with a database.
    fn default() -> Self {
        let applies = |check| !matches!(check, Check::Buckets | Check::Program);
        let checks = Check::ALL.map(|check| CheckState { applies: applies(check), ..CheckState::default() });
        Self {
            draining: false,
            is_broker_down: false,
            recovery: None,
            gap: None,
            relay_refusal: None,
            program_needs_restart: false,
            versions: None,
            checks,
        }
    }
}

/// The state of one check.
#[derive(Debug, Clone, Default)]
struct CheckState {
    /// Whether the check applies to this process.
    applies: bool,
    /// When the check last passed.
    passed_at: Option<Instant>,
    /// Since when and why the check is failing.
    failing: Option<(Instant, String)>,
}

impl Readiness {
    /// Records that the check passes.
    pub(crate) fn holds(&self, check: Check) {
        let mut state = self.lock();
        if check == Check::Broker {
            state.is_broker_down = false;
        }
        let check_state = &mut state.checks[check as usize];
        check_state.passed_at = Some(Instant::now());
        metrics::check(check.name(), true);
        if check_state.failing.take().is_some() {
            tracing::info!(check = check.name(), "a readiness check passes again");
        }
    }

    /// The process has buckets in place of a database.
    pub(crate) fn without_database(&self) {
        let mut state = self.lock();
        for check in Check::ALL {
            state.checks[check as usize].applies = matches!(check, Check::Broker | Check::Buckets | Check::Consumer);
        }
    }

    /// The process is the sidecar of a program.
    pub(crate) fn with_program(&self) {
        self.lock().checks[Check::Program as usize].applies = true;
    }

    /// Records that the check fails.
    pub(crate) fn fails(&self, check: Check, reason: impl Into<String>) {
        let reason = reason.into();
        metrics::check(check.name(), false);
        let check_state = &mut self.lock().checks[check as usize];
        match &mut check_state.failing {
            Some((_, known)) => *known = reason,
            None => {
                tracing::warn!(check = check.name(), reason, "a readiness check fails");
                check_state.failing = Some((Instant::now(), reason));
            }
        }
    }

    /// Records that JetStream cannot be reached. A process with a database is then ready even if it has never seen it, because
    /// its requests need only the outbox.
    pub(crate) fn broker_is_down(&self, reason: impl Into<String>) {
        self.fails(Check::Broker, reason);
        self.lock().is_broker_down = true;
    }

    /// Records that NATS turns this process away. Unless it was admitted before, it is not ready, so that a rollout stops.
    pub(crate) fn broker_refuses(&self, reason: String) {
        self.fails(Check::Broker, reason);
        self.lock().is_broker_down = false;
    }

    /// Records that the relay cannot publish for lack of a database connection, which makes the process unready.
    pub(crate) fn relay_is_refused(&self, reason: &str) {
        metrics::check(RELAY, false);
        if self.lock().relay_refusal.replace((Instant::now(), reason.to_owned())).is_none() {
            tracing::warn!(check = RELAY, reason, "a readiness check fails");
        }
    }

    pub(crate) fn relay_is_connected(&self) {
        if self.lock().relay_refusal.take().is_some() {
            metrics::check(RELAY, true);
            tracing::info!(check = RELAY, "a readiness check passes again");
        }
    }

    /// Marks the process unready, regardless of the checks.
    pub(crate) fn drain(&self) {
        self.lock().draining = true;
    }

    pub(crate) fn set_recovering(&self, recovering: bool) {
        let detail = "the database has gone back in time; what it lost is being redone";
        self.lock().recovery = recovering.then(|| detail.to_owned());
    }

    /// Like [`Self::set_recovering`], for a database that needs a person.
    pub(crate) fn set_recovery_problem(&self, problem: String) {
        self.lock().recovery = Some(problem);
    }

    /// Returns the gap that was set before.
    pub(crate) fn set_gap(&self, gap: Option<Gap>) -> Option<Gap> {
        metrics::check(GAP, gap.is_none());
        std::mem::replace(&mut self.lock().gap, gap)
    }

    pub(crate) fn gap(&self) -> Option<Gap> {
        self.lock().gap
    }

    pub(crate) fn set_versions(&self, versions: Option<Versions>) {
        self.lock().versions = versions;
    }

    pub(crate) fn versions(&self) -> Option<Versions> {
        self.lock().versions.clone()
    }

    pub(crate) fn set_program_needs_restart(&self, needs_restart: bool) {
        self.lock().program_needs_restart = needs_restart;
    }

    pub(crate) fn program_needs_restart(&self) -> bool {
        self.lock().program_needs_restart
    }

    /// Reports the current state of every check.
    pub(crate) fn report(&self) -> Report {
        let now = Instant::now();
        let state = self.lock();
        let draining = state.draining.then(|| "the process is stopping".to_owned());
        let mut ready = draining.is_none();
        let mut checks = vec![CheckReport { name: "lifecycle".to_owned(), ok: ready, detail: draining }];
        let does_without_broker = state.is_broker_down && state.checks[Check::Database as usize].applies;
        let applying = |(_, check_state): &(Check, &CheckState)| check_state.applies;
        for (check, check_state) in Check::ALL.into_iter().zip(&state.checks).filter(applying) {
            let failure = check_state.failure(check, now);
            let is_excused = does_without_broker && matches!(check, Check::Broker | Check::Consumer);
            ready &= is_excused || failure.as_ref().is_none_or(|failure| failure.within_grace);
            checks.push(CheckReport {
                name: check.name().to_owned(),
                ok: failure.is_none(),
                detail: failure.map(|failure| failure.reason),
            });
        }
        if let Some(gap) = state.gap {
            checks.push(CheckReport { name: GAP.to_owned(), ok: false, detail: Some(gap.to_string()) });
        }
        if let Some((_, reason)) = state.relay_refusal.as_ref().filter(|(at, _)| now < *at + RELAY_REFUSAL_VALID_FOR) {
            ready = false;
            checks.push(CheckReport { name: RELAY.to_owned(), ok: false, detail: Some(reason.clone()) });
        }
        if state.recovery.is_some() {
            checks.push(CheckReport { name: "recovery".to_owned(), ok: false, detail: state.recovery.clone() });
        }
        Report { ready: ready && state.recovery.is_none(), checks }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is consistent between any two statements, so a poisoned lock is safe to use.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A failing check.
struct Failure {
    reason: String,
    /// Whether the failure is still within its grace period.
    within_grace: bool,
}

impl CheckState {
    fn failure(&self, check: Check, now: Instant) -> Option<Failure> {
        let Some(passed_at) = self.passed_at else {
            let reason = self.failing.as_ref().map_or("not checked yet", |(_, reason)| reason.as_str());
            return Some(Failure { reason: reason.to_owned(), within_grace: false });
        };
        if let Some((since, reason)) = &self.failing {
            return Some(Failure { reason: reason.clone(), within_grace: now - *since < check.grace() });
        }
        let age = now - passed_at;
        check
            .valid_for()
            .filter(|valid_for| age > *valid_for)
            .map(|_| Failure { reason: format!("no answer for {} s", age.as_secs()), within_grace: false })
    }
}
