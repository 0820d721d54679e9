//! Publishes an event on a cron schedule. Every replica ticks, and the one that advances the row in `mesh.cron` publishes.

mod schedule;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use envelope::{Event, EventType, Timestamp, ids};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::{Builder, Uuid};

use super::failure::Failure;
use super::mesh::Mesh;
use super::remote::effects::{Allowed, Answered, Effect};
use super::remote::library::{Endpoint, JSON, Program, RemoteCron};
use super::subscriber::Policy;
use super::timer::{self, Progress};
use super::tx::Tx;
use super::tx::untyped::UntypedEvent;
use crate::base::context::ServiceContext;
use crate::base::pending::Pending;
use crate::outbox::PublishError;
use schedule::Schedule;

/// How often a replica compares the schedule with the database's clock.
const PERIOD: Duration = Duration::from_millis(500);

type Publish = dyn Fn(&mut Tx, Timestamp) -> Result<(), PublishError> + Send + Sync;

/// A schedule and the event that it publishes.
pub(crate) struct Cron {
    pub(crate) name: &'static str,
    /// The builder cannot fail, so an error waits here for [`validate`].
    schedule: Result<Schedule, String>,
    source: Source,
}

/// The maker of a run's events.
enum Source {
    Typed {
        major: u16,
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
        Self { name, schedule: Schedule::parse(pattern, time_zone), source: Source::Typed { major: E::MAJOR, publish } }
    }

    pub(crate) fn remote(
        program: &Arc<dyn Program>,
        RemoteCron { name, schedule, time_zone, publishes }: RemoteCron,
    ) -> Self {
        let endpoint = Endpoint::new(program, "crons", name, Policy::DEFAULT.timeout);
        Self { name, schedule: Schedule::parse(&schedule, &time_zone), source: Source::Remote { endpoint, publishes } }
    }

    /// Ticks until the process stops.
    pub(crate) fn start(self: Arc<Self>, mesh: &Mesh) {
        let (name, pool, context) = (self.name, mesh.pool().clone(), Arc::clone(mesh.context()));
        let tick = move || {
            let (cron, pool, context) = (Arc::clone(&self), pool.clone(), Arc::clone(&context));
            async move {
                if context.latest_poll.shows(|pending| cron.runs_later(pending)) {
                    return Ok(Progress::Idle);
                }
                cron.tick(&pool, &context).await.map(|_| Progress::Idle)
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

    /// Publishes the latest run that is due, if any, and returns the time of the next.
    pub(crate) async fn tick(&self, pool: &PgPool, context: &Arc<ServiceContext>) -> Result<OffsetDateTime, Failure> {
        // `updated_at` keeps a clock that was set back from repeating a run.
        let row = sqlx::query!(
            r#"
            select greatest(coalesce($2, now()), max(updated_at)) as "now!", max(next_at) as next_at
            from mesh.cron where name = $1
            "#,
            self.name,
            context.simulated_time.get(),
        );
        let (row, schedule) = (row.fetch_one(pool).await?, self.schedule()?);
        let next = schedule.next_after(row.now)?;
        // A stored time after `next` is that of an earlier build's schedule.
        if row.next_at.is_some_and(|stored| row.now < stored && stored <= next) {
            return Ok(next);
        }
        let run = schedule.latest(row.now)?;
        let id = self.run_id(context, run.into());
        let is_due = row.next_at.is_some_and(|stored| stored <= run);
        let answered = if is_due { self.ask(id, run.into()).await? } else { Vec::new() };
        let major = match &self.source {
            Source::Typed { major, .. } => *major,
            Source::Remote { .. } => answered.first().map_or(1, |event| event.newest.event_type.major),
        };
        let Some(mut tx) = timer::begin_tick(pool, context, self.name, id).await? else { return Ok(next) };
        // A rollback of the database brings an old row back, and the recovery records the runs since then as sent.
        let claim = sqlx::query_scalar!(
            r#"
            insert into mesh.cron as c (name, next_at, updated_at) values ($1, $2, $3)
            on conflict (name) do update set next_at = $2, updated_at = $3 where c.next_at = $4
            returning not exists (select from mesh.outbox_sent where event_id = $5) as "is_new!"
            "#,
            self.name,
            next,
            row.now,
            row.next_at,
            ids::of_major(id, major),
        );
        let is_ours = claim.fetch_optional(&mut *tx).await? == Some(true);
        match &self.source {
            _ if !(is_ours && is_due) => {}
            Source::Typed { publish, .. } => publish(&mut tx, run.into())?,
            Source::Remote { .. } => answered.into_iter().try_for_each(|it| tx.publish_untyped_due(it, run.into()))?,
        }
        tx.commit().await?;
        Ok(next)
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
