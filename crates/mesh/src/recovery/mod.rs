//! Detects that the database was rolled back, by a failover or a restore, and redoes the lost work from the stream.
//!
//! Every few seconds the service writes a checkpoint with the positions of the stream and its consumer. Everything before those
//! positions was committed before the checkpoint, so any copy of the database that has the checkpoint has that work too. A
//! connection to a new incarnation of the database stops all work until one replica has compared it with the stream after the
//! checkpoint. [`ordering::recovery`] decides what is redone, and in which order.
//!
//! # Noticing a rollback
//!
//! A rollback is an event of the service that the database does not know, or an acknowledged delivery that is not in the inbox. A
//! restart, a failover without loss and a `pg_dump` are none. Requests wait for the comparison. If NATS is down, they go on after
//! a plain restart, but get 503 on another timeline, cluster or database, and with `synchronous_commit=off`. A library refuses
//! requests instead; after what looks like a plain restart, it does so for at most ten seconds from the server's start.
//!
//! Work that commits before a rollback is noticed has its events renumbered, or dropped and held where the stream has other
//! content for their ids. A restored snapshot looks like a restart. So a database that was stopped for longer than the stream's
//! `max_age` may be reported as incompletely recovered, as may one that restarts just after a message was deleted by hand. Keys
//! that published in an unchecked span reuse their sequence numbers.
//!
//! A database without a checkpoint cannot be compared. If the consumer has acknowledged anything, that database is not the one
//! which the service has worked on, and all work waits for a person. Redoing the whole stream would repeat every outside call, on
//! what may be a mistyped address.
//!
//! # Deliveries
//!
//! A delivery that published nothing is handled again in the order of its key. It has no original time, so the events that it
//! schedules are due later. A delivery to a declared subscriber that this build lacks is parked again, or held if it had
//! published. Deliveries that may still be in flight are left to the consumer; an outside call among them has an attempt above 1,
//! and one that had been acknowledged after all may follow later events of its key.
//!
//! For a program with its own NATS client, the relay rewinds the consumer to the first acknowledged event without a claim, and
//! holds the events of lost transactions. `mesh.publish` settles such an event when the program publishes it again with an equal
//! body, and refuses any other on that key. If the consumer starts at `new`, or the user lacks `CONSUMER.RESET`, the recovery is
//! incomplete and the log has the sequence to resume from.
//!
//! # When the order cannot be reconstructed
//!
//! The pure steps of a saga are rehearsed to find their order. Plain subscribers, and sagas with a lost step that runs SQL,
//! cannot be rehearsed. A lost transaction may therefore be held in these cases:
//!
//! - It cannot be rehearsed, and had passed a delivery that was parked in the lost span. That delivery is acknowledged, so it
//!   looks as if it had committed.
//! - It cannot be rehearsed, and the stream lacks some events of its join. The rest no longer show which answers had counted.
//! - It cannot be rehearsed, and depended on a parked delivery of another key and flow, or of a paused subscriber. Recovery does
//!   not work off a backlog on a guess.
//! - It depended on a transaction none of whose events reached the stream.
//! - It followed the redrive of a dead letter that published nothing, which the operator may as well have discarded.
//! - With `mesh.key_order`, it had passed a parked delivery of a subscriber that no replica had. The database has lost that the
//!   subscriber was taken out of the order.
//! - It failed a join of more than about 50 parts, and its events do not have the keys of the parts. A search ends after 20,000
//!   rehearsals, or sooner if others have failed.

mod acts;
mod checkpoint;
mod compare;
mod hold;
mod in_flight;
mod letters;
mod record;
mod redo;
mod rehearsal;
mod restore;
mod sent;
mod stale;
mod subscribers;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use sqlx::PgPool;
use tokio::time::sleep;

use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::Config;
use crate::base::context::ServiceContext;
use crate::base::history::{HeldEvents, Standing};
use crate::base::lifecycle::Lifecycle;
use crate::base::metrics;
use crate::delivery::{Delivery, Registry};
use crate::handler::mesh::Mesh;
use crate::handler::replayable::ErasedReplay;
use crate::handler::saga::outline::SagaOutline;
use crate::handler::tx::{Database, Worker};
use crate::nats::Broker;
use crate::nats::stream::{Consumption, Stream, StreamError};
use crate::outbox::held;
use crate::postgres::sessions::Sessions;
use crate::postgres::task_lease::{self, Task};
use crate::sidecar::handler::library::Program;
use crate::store::postgres::SqlInbox;
use acts::LostActs;
use record::Record;
use redo::Redoer;
use sent::Fence;
use subscribers::Subscribers;
use survey::Surveyor;

/// The interval between checkpoints. A database restart costs one lookup for each event since the last checkpoint.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);

/// How often to check whether another replica has finished.
const FOLLOW_EVERY: Duration = Duration::from_millis(200);

/// The back-off after a failed iteration.
const FAILED: Backoff = Backoff { first: Duration::from_millis(200), longest: Duration::from_secs(2) };

/// Why an iteration failed. The next one starts over, and skips the work that is already done.
#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    #[error("the database did not answer ({0})")]
    Database(#[from] sqlx::Error),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("a dependency of a handler is unavailable ({0})")]
    Outage(String),
    #[error("another replica has taken over, or the database was replaced again")]
    NotOurs,
    #[error("waiting for a restore of the database to finish: {0}")]
    Restoring(String),
    #[error(
        "the service has handled events before, and this database knows nothing of them: correct MESH_DATABASE_URL, or restore a \
         whole backup with the schema `mesh`. To go on without their effects, run in this database: \
         update mesh.history set incarnation = mesh.incarnation(), lineage = mesh.lineage()"
    )]
    Replaced,
}

/// The recovery task of one process.
pub(crate) struct Recovery {
    pool: PgPool,
    sessions: Sessions,
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    stream: Stream,
    registry: Registry,
    sagas: Vec<SagaOutline>,
    replay: Option<Arc<dyn ErasedReplay>>,
    program: Option<Arc<dyn Program>>,
    only_publishing: Vec<&'static str>,
    newer_version_wait: Duration,
    /// The retention of `outbox_sent`.
    sent_kept: Duration,
    /// How many keys the service handles at a time.
    concurrency: usize,
}

impl Recovery {
    pub(crate) fn new(
        mesh: &Mesh,
        broker: &Arc<Broker>,
        config: &Config,
        registry: Registry,
        replay: Option<Arc<dyn ErasedReplay>>,
    ) -> Self {
        let context = Arc::clone(mesh.context());
        let consumption = if registry.is_empty() { Consumption::Nobody } else { Consumption::Subscribers };
        Self {
            pool: mesh.pool().clone(),
            sessions: mesh.database.sessions.clone(),
            stream: Stream::new(Arc::clone(broker), context.name, consumption),
            context,
            lifecycle: mesh.lifecycle().clone(),
            registry,
            sagas: Vec::new(),
            replay,
            program: None,
            only_publishing: Vec::new(),
            newer_version_wait: config.process.newer_version_wait,
            sent_kept: config.retention.outbox_sent,
            concurrency: config.process.concurrency as usize,
        }
    }

    /// For `meshctl sidecar`, whose consumer another program pulls from.
    pub(crate) fn with_external_consumer(mut self, is_external: bool) -> Self {
        if is_external {
            self.stream.consumption = Consumption::External;
        }
        self
    }

    /// Names the sagas, whose pure steps can be rehearsed.
    pub(crate) fn with_sagas(self, sagas: Vec<SagaOutline>) -> Self {
        Self { sagas, ..self }
    }

    /// For the sidecar of a program on a library, which redoes its own requests.
    pub(crate) fn with_program(self, program: Option<Arc<dyn Program>>) -> Self {
        Self { program, ..self }
    }

    /// Names the HTTP endpoints that leave nothing to redo.
    pub(crate) fn with_only_publishing(self, only_publishing: Vec<&'static str>) -> Self {
        Self { only_publishing, ..self }
    }

    /// Runs until the process stops. It may be cancelled at any point, because its transactions run in their own tasks.
    pub(crate) async fn run(self) {
        let turns = async {
            let mut failures = 0;
            loop {
                let turned = self.context.links.bound(self.turn()).await;
                match self.context.background.record(Task::Recovery.name(), turned) {
                    Some(()) => failures = 0,
                    None => {
                        failures += 1;
                        sleep(jittered(FAILED.delay(failures), &*self.context.clock)).await;
                    }
                }
            }
        };
        self.lifecycle.soft().run_until_cancelled(turns).await;
    }

    async fn turn(&self) -> Result<(), RecoveryError> {
        let record = self.load().await?;
        self.report(&record).await?;
        if record.is_verified {
            self.context.history.set(&record.incarnation, Standing::Verified);
            return tokio::select! {
                written = self.checkpoint(&record) => written,
                _ = self.context.history.until(|standing| standing != Standing::Verified) => Ok(()),
            };
        }
        let Some(checkpoint) = &record.checkpoint else {
            return Ok(record::verify(&self.pool, &record.incarnation).await?);
        };
        if record.is_recovering() {
            self.context.history.set(&record.incarnation, Standing::Recovering);
        }
        let state = self.stream.state().await;
        if state.is_err() && record.is_restart && !record.is_recovering() {
            self.context.history.set(&record.incarnation, Standing::Presumed);
        }
        state?;
        let Some(lease) = task_lease::hold(&self.pool, Task::Recovery, self.context.instance).await? else {
            sleep(FOLLOW_EVERY).await;
            return Ok(());
        };
        let compared = tokio::select! {
            compared = self.compare(checkpoint, &record.incarnation, lease) => compared,
            error = task_lease::until_lost(&self.pool, Task::Recovery, lease) => {
                Err(error.map_or(RecoveryError::NotOurs, RecoveryError::from))
            }
        };
        task_lease::resign(&self.pool, Task::Recovery, self.context.instance).await?;
        compared
    }

    /// Loads the record, unless the database is still being restored, or has taken the place of the service's own.
    async fn load(&self) -> Result<Record, RecoveryError> {
        let loaded = self.sessions.run(async |db| record::load(db).await).await;
        if let Ok(record) = &loaded {
            self.context.saw_database(&record.incarnation);
        }
        if matches!(loaded, Ok(Record { is_verified: false, .. }) | Err(sqlx::Error::RowNotFound))
            && let Some(sign) = restore::in_progress(&self.pool).await?
        {
            self.lifecycle.readiness().set_recovering(true);
            return Err(RecoveryError::Restoring(sign));
        }
        let record = loaded?;
        if record.is_new() && self.has_handled_events().await {
            self.lifecycle.readiness().set_recovery_problem(RecoveryError::Replaced.to_string());
            return Err(RecoveryError::Replaced);
        }
        Ok(record)
    }

    /// Whether the service has acknowledged a delivery. A first start must not depend on NATS, so no answer counts as no. A program
    /// with its own client may acknowledge before its relay first starts.
    async fn has_handled_events(&self) -> bool {
        if self.stream.is_consumed_externally() {
            return false;
        }
        matches!(self.stream.consumer().await, Ok(Some(consumer)) if consumer.ack_floor.consumer_seq > 0)
    }

    /// Passes the recorded state of the last rollback to the metrics, the readiness check and the set of held keys.
    async fn report(&self, record: &Record) -> sqlx::Result<()> {
        let events = if record.rollback.is_some() { held::all(&self.pool).await? } else { Vec::new() };
        let rollback =
            record.rollback.clone().filter(|_| record.is_recent || record.held() > 0 || record.unchecked.is_some());
        metrics::rolled_back(rollback.as_ref().map(|rollback| rollback.held));
        self.lifecycle.readiness().set_recovering(record.is_recovering());
        let ids = events.iter().map(|(id, _)| *id).collect();
        self.context.history.set_held(HeldEvents {
            keys: events.into_iter().filter_map(|(_, key)| key).collect(),
            ids,
            rollback,
            unchecked: record.unchecked,
        });
        Ok(())
    }

    /// Writes a checkpoint and waits until the next is due. If the stream is unavailable, the last one remains valid.
    async fn checkpoint(&self, record: &Record) -> Result<(), RecoveryError> {
        let state = self.stream.state().await;
        let state = state.map(|state| record.checkpoint.as_ref().map_or(state, |last| last.fill_floor(state)));
        let is_first_missing = state.is_err() && record.checkpoint.is_none();
        if let Ok(state) = state
            && let Some(checkpoint) = self.confirm(record, &state).await?
            && record.checkpoint.as_ref() != Some(&checkpoint)
        {
            let write = async |db: &mut sqlx::PgConnection| {
                record::write_checkpoint(db, &record.incarnation, &checkpoint).await
            };
            self.sessions.run(write).await?;
        }
        sleep(if is_first_missing { FAILED.longest } else { CHECKPOINT_EVERY }).await;
        Ok(())
    }

    async fn subscribers(&self) -> Result<Subscribers<'_>, StreamError> {
        Subscribers::read(&self.stream, &self.registry, &self.sagas).await
    }

    fn surveyor<'a>(&'a self, subscribers: &'a Subscribers<'a>) -> Surveyor<'a> {
        let now = self.context.clock.now().as_offset();
        Surveyor {
            pool: &self.pool,
            stream: &self.stream,
            subscribers,
            service: self.context.name,
            now,
            oldest: now.saturating_sub(self.sent_kept.try_into().unwrap_or(time::Duration::MAX)),
        }
    }

    fn redoer<'a>(&'a self, subscribers: &'a Subscribers<'a>, worker: Worker, fence: Fence) -> Redoer<'a> {
        let database = Database { worker, ..self.pool.clone().into() };
        let inbox = SqlInbox::new(database.clone(), Arc::clone(&self.context));
        let delivery = Delivery::new(inbox, Arc::clone(&self.context), self.newer_version_wait).paced(true);
        // The retry of a subscriber that has opted out of the key's order must not hold back the others.
        delivery.order_setting.mark_as_stored(subscribers.key_order.clone().into());
        let fence = Arc::new(fence);
        Redoer {
            acts: LostActs::new(database.clone(), Arc::clone(&self.context), Arc::clone(&fence), self.sagas.clone()),
            database,
            delivery,
            stream: &self.stream,
            subscribers,
            replay: self.replay.clone(),
            program: self.program.clone(),
            only_publishing: &self.only_publishing,
            fence,
        }
    }
}
