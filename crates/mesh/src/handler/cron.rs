//! Publishes an event on a cron schedule. Every replica ticks, and the one that advances the row in `mesh.cron` publishes.
//!
//! The row advances by one run in each transaction, so missed runs are made up in their order, and a crash loses none.
//! A run waits until the service's own subscribers have finished the previous one.

mod deliveries;
mod schedule;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use envelope::{Event, EventType, Timestamp, ids};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::{Builder, Uuid};

use super::failure::Failure;
use super::mesh::Mesh;
use super::subscriber::Policy;
use super::timer::{self, Progress};
use super::tx::Tx;
use super::tx::untyped::UntypedEvent;
use crate::base::context::ServiceContext;
use crate::base::pending::Pending;
use crate::outbox::PublishError;
use crate::sidecar::handler::effects::{Allowed, Answered, Effect};
use crate::sidecar::handler::library::{Endpoint, JSON, Program, RemoteCron};
pub(crate) use deliveries::Subscription;
use schedule::{DueRuns, Schedule};

/// How often a replica compares the schedule with the database's clock.
const PERIOD: Duration = Duration::from_millis(500);

/// The most missed runs that are made up. Without a limit, a wrong clock or a long-dormant schedule could flood the stream.
const MADE_UP_MAX: usize = 1_000;

/// The most runs that one tick publishes, since a stopping process waits for its tick.
const RUNS_PER_TICK: usize = 50;

/// The time within which a running replica removes the [mark](crate::maintenance::cron) of a build that lacks its schedule.
const UNMARKED_WITHIN: Duration = Duration::from_secs(5);

/// How long a run may be unfinished before the log says that the next one waits for it.
const WARN_AFTER: Duration = Duration::from_mins(1);

type Publish = dyn Fn(&mut Tx, Timestamp) -> Result<(), PublishError> + Send + Sync;

/// A schedule and the event that it publishes.
pub(crate) struct Cron {
    pub(crate) name: &'static str,
    /// The builder cannot fail, so an error waits here for [`validate`].
    schedule: Result<Schedule, String>,
    source: Source,
    /// Whether a missed run is replaced by a later one.
    latest_only: bool,
    /// Since when this process has had the schedule.
    declared_at: Instant,
    /// Whether the log has named the subscriber that the next run waits for.
    has_warned: AtomicBool,
}

/// One change of a schedule's row.
struct Advance {
    now: OffsetDateTime,
    /// The next run as it was read.
    from: Option<OffsetDateTime>,
    to: OffsetDateTime,
    /// The run to publish. A new or changed schedule has none.
    run: Option<Timestamp>,
    /// Names the runs before `run` that are not made up.
    omission: Option<String>,
}

/// The maker of a run's events.
enum Source {
    Typed {
        event_type: EventType,
        publish: Box<Publish>,
    },
    /// A program, which every replica may ask. Only one answer is committed.
    Remote {
        endpoint: Endpoint,
        publishes: Vec<EventType>,
    },
}

/// Checks a cron pattern and its time zone.
///
/// # Errors
/// The fault in either.
pub fn check_schedule(pattern: &str, time_zone: &str) -> Result<(), String> {
    Schedule::parse(pattern, time_zone).map(drop)
}

impl Cron {
    pub(crate) fn new<E: Event>(
        name: &'static str,
        pattern: &str,
        time_zone: &str,
        event: impl Fn(Timestamp) -> E + Send + Sync + 'static,
    ) -> Self {
        let publish = Box::new(move |tx: &mut Tx, due| tx.publish_due(&event(due), due));
        Self::with_source(name, pattern, time_zone, Source::Typed { event_type: EventType::of::<E>(), publish })
    }

    fn with_source(name: &'static str, pattern: &str, time_zone: &str, source: Source) -> Self {
        let schedule = Schedule::parse(pattern, time_zone);
        Self {
            name,
            schedule,
            source,
            latest_only: false,
            declared_at: Instant::now(),
            has_warned: AtomicBool::new(false),
        }
    }

    pub(crate) fn latest_only(self) -> Self {
        Self { latest_only: true, ..self }
    }

    pub(crate) fn remote(
        program: &Arc<dyn Program>,
        RemoteCron { name, schedule, time_zone, publishes, latest_only }: RemoteCron,
    ) -> Self {
        let endpoint = Endpoint::new(program, "crons", name, Policy::DEFAULT.timeout);
        let source = Source::Remote { endpoint, publishes };
        Self { latest_only, ..Self::with_source(name, &schedule, &time_zone, source) }
    }

    /// Ticks until the process stops.
    pub(crate) fn start(self: Arc<Self>, mesh: &Mesh, subscriptions: Arc<[Subscription]>) {
        let name = self.name;
        let pool = mesh.pool().clone();
        let context = Arc::clone(mesh.context());
        let tick = move || {
            let cron = Arc::clone(&self);
            let pool = pool.clone();
            let context = Arc::clone(&context);
            let subscriptions = Arc::clone(&subscriptions);
            async move {
                if context.latest_poll.shows(|pending| cron.runs_later(pending)) {
                    return Ok(Progress::Idle);
                }
                let next = cron.tick(&pool, &context, &subscriptions).await?;
                Ok(if next.is_some() { Progress::Idle } else { Progress::More })
            }
        };
        let ticks = timer::repeat(name, PERIOD, tick, Arc::clone(mesh.context()), mesh.lifecycle().soft().clone());
        mesh.lifecycle().spawn_essential(name, ticks);
    }

    /// Whether the next run is stored as this build would store it, and is not due yet.
    fn runs_later(&self, pending: &Pending) -> bool {
        let next = self.schedule().ok().and_then(|schedule| schedule.next_after(pending.now).ok());
        pending.later_runs.iter().any(|(name, stored)| name == self.name && Some(*stored) == next)
    }

    /// Publishes runs that are due. Returns the time of the next run, or `None` if it should be called again at once.
    pub(crate) async fn tick(
        &self,
        pool: &PgPool,
        context: &Arc<ServiceContext>,
        subscriptions: &[Subscription],
    ) -> Result<Option<OffsetDateTime>, Failure> {
        let row = sqlx::query!(
            r#"
            select coalesce($2, now()) as "now!", max(next_at) as next_at, max(updated_at) as updated_at,
                   max(set_back_from) as set_back_from, count(undeclared_at) > 0 as "is_marked!",
                   count(deliveries) > 0 as "has_deliveries!"
            from mesh.cron where name = $1
            "#,
            self.name,
            context.simulated_time.get(),
        );
        let row = row.fetch_one(pool).await?;
        let schedule = self.schedule()?;
        let next = schedule.next_after(row.now)?;
        if row.is_marked {
            self.declare_again(pool, next).await?;
            return Ok(None);
        }
        if let Some(stored) = row.next_at.filter(|_| row.has_deliveries)
            && let Some(subscriber) = deliveries::unfinished(pool, self.name, stored, subscriptions).await?
        {
            let is_late = stored <= row.now && row.updated_at.is_some_and(|published| row.now - published > WARN_AFTER);
            if is_late && !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    schedule = self.name,
                    subscriber,
                    "a cron run waits until this subscriber has finished the previous run"
                );
            }
            return Ok(Some(next));
        }
        self.has_warned.store(false, Ordering::Relaxed);
        // A stored time after `next` is that of an earlier build's schedule, or of a clock that has been set back since.
        if row.next_at.is_some_and(|stored| row.now < stored && stored <= next) {
            return Ok(Some(next));
        }
        let limit = if self.latest_only { 1 } else { MADE_UP_MAX };
        // When a clock that was wrongly set back is corrected, the runs up to its earlier reading have not been missed.
        let not_before = row.set_back_from.filter(|time| *time <= row.now).map(|time| time + time::Duration::SECOND);
        let from = row.next_at.map(|stored| not_before.map_or(stored, |time| time.max(stored)));
        let due = from.map(|from| schedule.due(from, row.now, limit)).transpose()?;
        let DueRuns { runs, left_out_from } = due.unwrap_or_default();
        let mut advance = Advance { now: row.now, from: row.next_at, to: next, run: None, omission: None };
        let Some(first) = runs.first() else {
            self.advance(pool, context, subscriptions, &advance).await?;
            return Ok(Some(next));
        };
        advance.omission =
            left_out_from.filter(|_| !self.latest_only).map(|from| omission(from.into(), (*first).into()));
        for (index, run) in runs.iter().enumerate().take(RUNS_PER_TICK) {
            advance.run = Some((*run).into());
            advance.to = runs.get(index + 1).copied().unwrap_or(next);
            if !self.advance(pool, context, subscriptions, &advance).await? {
                return Ok(Some(next));
            }
            advance.omission = None;
            advance.from = Some(advance.to);
        }
        Ok((runs.len() <= RUNS_PER_TICK).then_some(next))
    }

    /// Removes the mark of a build that lacks the schedule. If the mark has stood since well before this process began, no running
    /// build had the schedule. It has then missed nothing, and goes on with `next`.
    async fn declare_again(&self, pool: &PgPool, next: OffsetDateTime) -> sqlx::Result<()> {
        let update = sqlx::query!(
            r#"
            update mesh.cron
            set undeclared_at = null, next_at = case when undeclared_at < now() - make_interval(secs => $2) then $3 else next_at end
            where name = $1 and undeclared_at is not null
            "#,
            self.name,
            (self.declared_at.elapsed() + UNMARKED_WITHIN).as_secs_f64(),
            next,
        );
        update.execute(pool).await.map(drop)
    }

    /// Moves the row and publishes the run, with one commit. Returns whether the next run may follow at once. It may not if a
    /// subscriber has to handle this one, if another replica was first, or during a recovery.
    async fn advance(
        &self,
        pool: &PgPool,
        context: &Arc<ServiceContext>,
        subscriptions: &[Subscription],
        advance: &Advance,
    ) -> Result<bool, Failure> {
        let id = self.run_id(context, advance.run.unwrap_or(advance.now.into()));
        let answered = match advance.run {
            Some(run) => self.ask(id, run).await?,
            None => Vec::new(),
        };
        let major = match &self.source {
            Source::Typed { event_type, .. } => event_type.major,
            Source::Remote { .. } => answered.first().map_or(1, |event| event.newest.event_type.major),
        };
        let tx = Tx::begin_upkeep(&pool.clone().into(), context, self.name, id).await?;
        let Some(mut tx) = timer::admit_tick(tx, context).await? else { return Ok(false) };
        // A run comes due again after the clock was set back, and after a rollback of the database, whose recovery records it as sent.
        let claim = sqlx::query_scalar!(
            r#"
            insert into mesh.cron as c (name, next_at, updated_at) values ($1, $2, $3)
            on conflict (name) do update
            set next_at = $2, updated_at = $3, omission = coalesce($6, c.omission),
                omitted_at = case when $6::text is null then c.omitted_at else $3 end,
                set_back_from = case when $3 < c.updated_at then least(c.updated_at, c.next_at - interval '1 second')
                                     else c.set_back_from end
            where c.next_at = $4
            returning not exists (select from mesh.outbox_sent where event_id = $5)
                      and not exists (select from mesh.outbox where event_id = $5) as "is_new!"
            "#,
            self.name,
            advance.to,
            advance.now,
            advance.from,
            ids::of_major(id, major),
            advance.omission.as_deref(),
        );
        let is_new = claim.fetch_optional(&mut *tx).await?;
        let mut published = Vec::new();
        if let Some(run) = advance.run.filter(|_| is_new == Some(true)) {
            if let Source::Typed { event_type, publish } = &self.source {
                publish(&mut tx, run)?;
                published.push((event_type.clone(), id));
            }
            for event in answered {
                published.push((event.newest.event_type.clone(), tx.publish_untyped_due(event, run)?));
            }
        }
        let has_deliveries = deliveries::record(&mut tx, self.name, &published, subscriptions).await?;
        tx.commit().await?;
        if let Some(omission) = advance.omission.as_ref().filter(|_| is_new.is_some()) {
            tracing::error!(schedule = self.name, "{omission}");
        }
        Ok(is_new.is_some() && !has_deliveries)
    }

    /// Asks a program for the events of a run, before the transaction begins.
    async fn ask(&self, id: Uuid, due: Timestamp) -> Result<Vec<UntypedEvent>, Failure> {
        let Source::Remote { endpoint, publishes } = &self.source else { return Ok(Vec::new()) };
        let answered: Answered =
            endpoint.post(JSON, id, serde_json::json!({ "due": due }).to_string(), None).await?.json()?;
        let effects = Allowed { publishes, program: &*endpoint.program }.check(&answered.effects)?;
        let published = |effect| match effect {
            Effect::Publish(event) => Ok(event),
            _ => Err(Failure::Reject(anyhow!("a cron schedule can only publish"))),
        };
        effects.into_iter().map(published).collect()
    }

    fn schedule(&self) -> Result<&Schedule, CronError> {
        self.schedule.as_ref().map_err(|why| CronError::Invalid { name: self.name, why: why.clone() })
    }

    /// The same on every replica and in every build.
    fn run_id(&self, context: &ServiceContext, run: Timestamp) -> Uuid {
        let seed = Builder::from_unix_timestamp_millis(run.unix_millis().unsigned_abs(), &[0; 10]).into_uuid();
        ids::derive(seed, &format!("{}/{}", context.name, self.name), 0)
    }
}

fn omission(from: Timestamp, resumed: Timestamp) -> String {
    format!(
        "more than {MADE_UP_MAX} runs were missed, so those from {from} on were left out, and it resumed with {resumed}"
    )
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cron").field("name", &self.name).finish_non_exhaustive()
    }
}

/// An error in a service's schedules, found before it starts.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CronError {
    #[error("two cron schedules are named `{0}`")]
    Duplicate(&'static str),
    #[error("the cron schedule `{name}` is invalid: {why}")]
    Invalid { name: &'static str, why: String },
}

/// Refuses a bad pattern or time zone, and two schedules that would share a row.
pub(crate) fn validate(crons: &[Arc<Cron>]) -> Result<(), CronError> {
    for (index, cron) in crons.iter().enumerate() {
        cron.schedule()?;
        if crons[..index].iter().any(|other| other.name == cron.name) {
            return Err(CronError::Duplicate(cron.name));
        }
    }
    Ok(())
}
