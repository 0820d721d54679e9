//! Decides whether a handler may start now, given its subscriber's pause and rate limits.
//!
//! A service's subscribers share one acknowledgement window, so a delivery that may not start is parked instead of waiting in it.
//! Only parked deliveries reserve starts ahead of time, so new ones cannot starve a backlog.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use protocol::subscriber::Pause;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Delivery, ErasedSubscriber, ExecutionEnd, Inbox, Incoming, Outage};
use crate::base::patience;
use crate::handler::failure::Postponed;
use crate::handler::rate::Rate;

/// How long a process relies on what it has read about a pause.
pub(crate) const PAUSE_CACHED_FOR: Duration = Duration::from_secs(1);

/// How far ahead a parked delivery reserves its start. It exceeds the interval at which parked deliveries are polled.
pub(crate) const RESERVE_AHEAD: Duration = Duration::from_secs(2);

/// How long the store is not asked again after it had no start to give, so that a flood does not queue for one row.
const EXHAUSTED_FOR: Duration = Duration::from_millis(200);

/// Bounds a request on a connection that was dropped silently. No handler's timeout covers it.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

/// The place that a delivery comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Source {
    Broker,
    Parked,
}

/// One process's view of pauses and rate limits. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pacing {
    /// False in test beds and replays, which deliver at once.
    is_enforced: bool,
    cache: Arc<Mutex<Cache>>,
    /// Notified when a parked delivery may have become free to run.
    pub(crate) released: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Cache {
    /// Each with the time at which its read began.
    pauses: HashMap<&'static str, (Instant, Option<Pause>)>,
    exhausted_at: HashMap<(Budget, Source), Instant>,
}

/// The starts that one rate limit counts: those of a subscriber, or those of one of its tenants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Budget {
    subscriber: &'static str,
    tenant: Option<i64>,
}

impl Budget {
    /// The name under which it is stored.
    fn name(self) -> String {
        self.tenant.map_or_else(|| self.subscriber.to_owned(), |tenant| format!("{}@{tenant:x}", self.subscriber))
    }
}

/// A rate limit that applies to a delivery.
#[derive(Debug, Clone, Copy)]
struct Limit {
    budget: Budget,
    rate: Rate,
    /// The name of the context value, if the limit is for each of its values.
    for_each: Option<&'static str>,
}

impl Limit {
    /// The tenant's comes first, so that a tenant over its limit uses up no start of the others.
    fn all<C>(subscriber: &dyn ErasedSubscriber<C>, incoming: &Incoming) -> impl Iterator<Item = Self> + use<C> {
        let budget = |tenant| Budget { subscriber: subscriber.name(), tenant };
        let options = subscriber.options();
        let of_tenant = options.fairness.and_then(|fairness| {
            let rate = fairness.rate?;
            Some(Self { budget: budget(Some(subscriber.tenant(incoming)?)), rate, for_each: Some(fairness.name()) })
        });
        of_tenant.into_iter().chain(options.rate_limit.map(|rate| Self { budget: budget(None), rate, for_each: None }))
    }

    fn exceeded(self) -> String {
        let for_each = self.for_each.map(|name| format!(" for each {name}")).unwrap_or_default();
        format!("over the rate limit of {}{for_each}", self.rate)
    }
}

impl Pacing {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        // The maps are consistent between any two statements, so a poisoned lock is safe to use.
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_exhausted(&self, budget: Budget, source: Source) -> bool {
        self.cache().exhausted_at.get(&(budget, source)).is_some_and(|at| at.elapsed() < EXHAUSTED_FOR)
    }

    fn mark_as_exhausted(&self, budget: Budget, source: Source) {
        let exhausted_at = &mut self.cache().exhausted_at;
        exhausted_at.retain(|_, at| at.elapsed() < EXHAUSTED_FOR);
        exhausted_at.insert((budget, source), Instant::now());
    }
}

impl<I: Inbox> Delivery<I> {
    /// Sets whether pauses and rate limits apply.
    pub(crate) fn paced(mut self, is_enforced: bool) -> Self {
        self.pacing.is_enforced = is_enforced;
        self
    }

    /// Whether it is worth loading one of the subscriber's parked deliveries of this tenant.
    pub(crate) async fn may_release(&self, subscriber: &'static str, tenant: Option<i64>) -> Result<bool, Outage> {
        let is_exhausted = |tenant| self.pacing.is_exhausted(Budget { subscriber, tenant }, Source::Parked);
        Ok(!is_exhausted(None) && !is_exhausted(tenant) && self.pause(subscriber).await?.is_none())
    }

    /// Returns when the handler may start. The error is how the execution ends instead.
    pub(super) async fn pace(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        source: Source,
    ) -> Result<(), ExecutionEnd> {
        match self.obstacle(subscriber, incoming, source).await {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(ExecutionEnd::Failed(Postponed { delay: Duration::ZERO, why }.into())),
            Err(Outage(why)) => Err(ExecutionEnd::Outage(why)),
        }
    }

    async fn obstacle(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        source: Source,
    ) -> Result<Option<String>, Outage> {
        let name = subscriber.name();
        for limit in Limit::all(subscriber, incoming) {
            if self.pacing.is_enforced
                && self.pause(name).await?.is_none()
                && !self.wait_for_start(limit, source).await?
            {
                return Ok(Some(limit.exceeded()));
            }
        }
        if source == Source::Broker && !subscriber.is_rate_limited() && self.inbox.checks_pause(name) {
            return Ok(None);
        }
        // A pause may have begun during the wait.
        Ok(self.pause(name).await?.map(|pause| pause.to_string()))
    }

    /// Why the handler may not start, as far as that is known without a reservation.
    pub(super) async fn known_obstacle(
        &self,
        subscriber: &dyn ErasedSubscriber<I::Context>,
        incoming: &Incoming,
        source: Source,
    ) -> Result<Option<String>, Outage> {
        let exhausted = Limit::all(subscriber, incoming).find(|limit| self.pacing.is_exhausted(limit.budget, source));
        Ok(self.pause(subscriber.name()).await?.map(|pause| pause.to_string()).or(exhausted.map(Limit::exceeded)))
    }

    /// The subscriber's pause, as of at most [`PAUSE_CACHED_FOR`] ago.
    async fn pause(&self, subscriber: &'static str) -> Result<Option<Pause>, Outage> {
        if !self.pacing.is_enforced {
            return Ok(None);
        }
        if let Some((read_at, pause)) = self.pacing.cache().pauses.get(subscriber)
            && read_at.elapsed() < PAUSE_CACHED_FOR
            // The subscribers of a read model have to see the end of its rebuild together, or one would overtake another.
            && !pause.as_ref().is_some_and(|pause| pause.for_rebuild)
        {
            return Ok(pause.clone());
        }
        let read_at = Instant::now();
        let pause = bounded(self.inbox.pause(subscriber)).await?;
        self.pacing.cache().pauses.insert(subscriber, (read_at, pause.clone()));
        Ok(pause)
    }

    /// Reserves a start and waits for it. Returns false if there is none soon enough, or the process stops first.
    async fn wait_for_start(&self, Limit { budget, rate, .. }: Limit, source: Source) -> Result<bool, Outage> {
        if self.pacing.is_exhausted(budget, source) {
            return Ok(false);
        }
        let within = if source == Source::Parked { RESERVE_AHEAD } else { Duration::ZERO };
        if let Some(wait) = bounded(self.inbox.reserve_start(&budget.name(), rate, within)).await? {
            return Ok(wait.is_zero() || self.soft.run_until_cancelled(tokio::time::sleep(wait)).await.is_some());
        }
        self.pacing.mark_as_exhausted(budget, source);
        if source == Source::Broker {
            // The deliveries that are parked until then need not wait for the next poll.
            let released = Arc::clone(&self.pacing.released);
            tokio::spawn(async move {
                tokio::time::sleep(EXHAUSTED_FOR).await;
                released.notify_one();
            });
        }
        Ok(false)
    }
}

/// Gives up waiting for the store after [`STORE_TIMEOUT`].
pub(super) async fn bounded<T>(request: impl Future<Output = Result<T, Outage>>) -> Result<T, Outage> {
    let answer = tokio::time::timeout(patience::limit(STORE_TIMEOUT), request).await;
    answer.unwrap_or_else(|_| Err(Outage(format!("the inbox did not answer within {STORE_TIMEOUT:?}"))))
}
