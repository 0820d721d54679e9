//! Publishes an event on a cron schedule. Every replica ticks, and the one that advances the row in `mesh.cron` publishes.

mod schedule;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use envelope::{Event, Timestamp, ids};
use sqlx::PgPool;
use time::OffsetDateTime;
use uuid::{Builder, Uuid};

use super::failure::Failure;
use super::mesh::Mesh;
use super::timer::{self, Progress};
use super::tx::Tx;
use crate::base::context::ServiceContext;
use crate::outbox::PublishError;
use schedule::Schedule;

/// How often a replica compares the schedule with the database's clock.
const PERIOD: Duration = Duration::from_millis(500);

type Publish = dyn Fn(&mut Tx, Timestamp) -> Result<(), PublishError> + Send + Sync;

/// A schedule and the event that it publishes.
pub(crate) struct Cron {
    name: &'static str,
    /// The builder cannot fail, so an error waits here for [`validate`].
    schedule: Result<Schedule, String>,
    major: u16,
    publish: Box<Publish>,
}

impl Cron {
    pub(crate) fn new<E: Event>(
        name: &'static str,
        pattern: &str,
        time_zone: &str,
        event: impl Fn(Timestamp) -> E + Send + Sync + 'static,
    ) -> Self {
        let publish = Box::new(move |tx: &mut Tx, due| tx.publish_due(&event(due), due));
        Self { name, schedule: Schedule::parse(pattern, time_zone), major: E::MAJOR, publish }
    }

    /// Ticks until the process stops.
    pub(crate) fn start(self: Arc<Self>, mesh: &Mesh) {
        let (name, pool, context) = (self.name, mesh.pool().clone(), Arc::clone(mesh.context()));
        let tick = move || {
            let (cron, pool, context) = (Arc::clone(&self), pool.clone(), Arc::clone(&context));
            async move { cron.tick(&pool, &context).await.map(|_| Progress::Idle) }
        };
        let ticks = timer::repeat(name, PERIOD, tick, Arc::clone(mesh.context()), mesh.lifecycle().soft().clone());
        mesh.lifecycle().spawn_essential(name, ticks);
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
            ids::of_major(id, self.major),
        );
        let is_ours = claim.fetch_optional(&mut *tx).await? == Some(true);
        if is_ours && row.next_at.is_some_and(|stored| stored <= run) {
            (self.publish)(&mut tx, run.into())?;
        }
        tx.commit().await?;
        Ok(next)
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
