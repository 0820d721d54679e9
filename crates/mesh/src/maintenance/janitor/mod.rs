//! Removes expired data: published events, settled deliveries, requests and their replies, and attempts.
//!
//! The janitor drops whole partitions where it can, and otherwise deletes rows in bounded batches. It never removes anything
//! that waits for an operator. It waits for a lock only briefly, and leaves locked data for the next round.
//!
//! The state of an ended saga loses only its personal fields. Its key can come up in a new event at any time, which would start
//! the saga again if the state were gone.
//!
//! The inbox has daily partitions only in a database that is older than migration 0038, which explains why they are merged.

mod horizon;
mod removal;
mod saga_states;

use std::sync::Arc;
use std::time::Duration;

use protocol::nats::Config;
use sqlx::PgPool;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::base::backoff::Backoff;
use crate::base::clock::jittered;
use crate::base::config::Retention;
use crate::base::context::ServiceContext;
use crate::base::{failpoints, metrics};
use crate::handler::saga::outline::SagaOutline;
use crate::nats::{Broker, STREAM};
use crate::postgres::errors::{is_locked, is_outage};
use crate::postgres::task_lease::{self, Task, TaskLease};
use horizon::{InboxTooShort, inbox_retention};
use removal::{RecordKind, Removed};
use saga_states::PersonalFields;

/// A tenant's rate limit has no state that matters once its next start is this long past.
const TENANT_RATES_KEPT_FOR: Duration = Duration::from_secs(60);

/// The pause after a round that left nothing to do.
const IDLE: Duration = Duration::from_secs(60);

/// The most rounds in a row that a quiet service leaves out.
const SKIPPED_ROUNDS_MAX: u32 = 9;

/// The pause after a round that left work: a lock was held, or there was more than fits into a round.
const BUSY: Duration = Duration::from_secs(2);

/// Pauses after rounds that failed.
const FAILED: Backoff = Backoff { first: BUSY, longest: IDLE };

/// Rows that are deleted by one statement.
const ROWS: i64 = 1_000;

/// Statements of one kind in one round.
const STATEMENTS: usize = 20;

/// The janitor. Only the replica that holds its lease runs rounds.
#[derive(Debug)]
pub(crate) struct Janitor {
    pool: PgPool,
    context: Arc<ServiceContext>,
    broker: Arc<Broker>,
    soft: CancellationToken,
    retention: Retention,
    personal: PersonalFields,
}

/// Why a round ended early.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    #[error("nothing can be removed from mesh.{0}: {1}")]
    Table(&'static str, sqlx::Error),
    #[error("the process is stopping, or another replica has taken over")]
    NotOurs,
}

impl Janitor {
    pub(crate) fn new(
        pool: PgPool,
        context: Arc<ServiceContext>,
        broker: Arc<Broker>,
        soft: CancellationToken,
        retention: Retention,
        sagas: &[SagaOutline],
    ) -> Self {
        Self { pool, context, broker, soft, retention, personal: PersonalFields::of(sagas) }
    }

    /// Works in rounds until the soft token.
    pub(crate) async fn run(self) {
        let mut is_reachable = true;
        let mut failures = 0;
        // Recovery needs the old rows of a restored database, and a dump that is still loading needs its partitions.
        while !self.soft.is_cancelled()
            && self.soft.run_until_cancelled(self.context.history.verified()).await.is_some()
        {
            let round = match self.context.links.bound(self.round()).await {
                Err(RoundError::NotOurs) => Ok(Removed::All),
                round => round,
            };
            is_reachable = !matches!(&round, Err(RoundError::Database(error)) if is_outage(error));
            let removed = self.context.background.record("janitor", round);
            failures = if removed.is_some() { 0 } else { failures + 1 };
            let pause = match removed {
                Some(Removed::All) => IDLE,
                Some(Removed::Some) => BUSY,
                None => {
                    metrics::janitor_failed("database");
                    FAILED.delay(failures)
                }
            };
            let may_skip = matches!(removed, Some(Removed::All));
            for _ in 0..=SKIPPED_ROUNDS_MAX {
                self.soft.run_until_cancelled(sleep(jittered(pause, &*self.context.clock))).await;
                if !may_skip || !self.context.latest_poll.shows(|pending| pending.is_quiet) {
                    break;
                }
            }
        }
        // Skip this if the database was just unreachable: it would only delay the shutdown.
        let owner = self.context.instance;
        if is_reachable && let Err(error) = task_lease::resign(&self.pool, Task::Janitor, owner).await {
            tracing::warn!(%error, "the janitor's lease could not be released; it will expire");
        }
    }

    /// Removes expired data, up to the limits of one round.
    async fn round(&self) -> Result<Removed, RoundError> {
        let Some(lease) = task_lease::hold(&self.pool, Task::Janitor, self.context.instance).await? else {
            return Ok(Removed::All);
        };
        let Retention { outbox_sent, idempotency, discarded, .. } = self.retention;
        let stream = self.stream_config().await;
        let inbox = stream.as_ref().and_then(|stream| self.inbox_retention(stream));
        let events = stream.as_ref().and_then(|stream| protocol::nats::duration(stream, "max_age"));
        // The events that the stream keeps for a consumer may have to be published again too.
        let outbox_sent = stream.as_ref().map(|stream| outbox_sent + protocol::nats::retention::extension(stream));
        let tables = [
            (RecordKind::OutboxSent, outbox_sent),
            (RecordKind::Idempotency, Some(idempotency)),
            (RecordKind::Requests, outbox_sent),
            (RecordKind::FoundRows, outbox_sent),
            (RecordKind::Discarded, Some(discarded)),
            (RecordKind::Operations, Some(discarded)),
            (RecordKind::TenantRates, Some(TENANT_RATES_KEPT_FOR)),
            (RecordKind::Inbox, inbox),
            (RecordKind::Attempts, inbox),
            (RecordKind::Calls, inbox),
            (RecordKind::SagaStates, events),
            (RecordKind::SagaSteps, inbox),
        ];
        let mut removed = Removed::All;
        let mut refused = None;
        for (kind, retention) in tables {
            let Some(retention) = retention else { continue };
            match self.table(lease, kind, retention).await {
                Ok(some) => removed &= some,
                // An error in one table must not prevent the clean-up of the others.
                Err(RoundError::Database(error)) if !is_outage(&error) => {
                    refused.get_or_insert(RoundError::Table(kind.name(), error));
                }
                Err(error) => return Err(error),
            }
        }
        refused.map_or(Ok(removed), Err)
    }

    async fn table(&self, lease: TaskLease, kind: RecordKind, retention: Duration) -> Result<Removed, RoundError> {
        let mut removed = Removed::All;
        if matches!(kind, RecordKind::OutboxSent | RecordKind::Inbox) {
            removed &= self.partitions(kind, retention).await?;
        }
        removed &= self.rows(lease, kind, retention).await?;
        Ok(removed)
    }

    /// Drops one expired partition per round, unless it is in use.
    async fn partitions(&self, kind: RecordKind, retention: Duration) -> Result<Removed, RoundError> {
        match removal::drop_partition(&self.pool, kind, retention).await {
            Ok(Some(name)) => {
                metrics::janitor_dropped(kind.name());
                tracing::info!(partition = name, "a partition was dropped");
                Ok(Removed::Some)
            }
            Ok(None) => Ok(Removed::All),
            Err(error) if is_locked(&error) => {
                metrics::janitor_failed("held");
                tracing::debug!(table = kind.name(), "a partition that is due is in use; it is tried again");
                Ok(Removed::Some)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes rows that are due, some at a time.
    async fn rows(&self, lease: TaskLease, kind: RecordKind, retention: Duration) -> Result<Removed, RoundError> {
        for _ in 0..STATEMENTS {
            self.renew_lease(lease).await?;
            let deleted = match removal::delete(&self.pool, &self.personal, kind, retention, ROWS).await {
                Err(error) if is_locked(&error) => {
                    metrics::janitor_failed("held");
                    return Ok(Removed::Some);
                }
                deleted => deleted?,
            };
            metrics::janitor_deleted(kind.name(), deleted);
            failpoints::hit("janitor.mid_delete");
            if deleted < ROWS.unsigned_abs() {
                return Ok(Removed::All);
            }
        }
        Ok(Removed::Some)
    }

    async fn renew_lease(&self, lease: TaskLease) -> Result<(), RoundError> {
        let held = task_lease::hold(&self.pool, Task::Janitor, self.context.instance).await?;
        if self.soft.is_cancelled() || held != Some(lease) { Err(RoundError::NotOurs) } else { Ok(()) }
    }

    /// Reads the stream's configuration, whose `max_age` may have been raised since start-up; `None` if it is unknown.
    async fn stream_config(&self) -> Option<Config> {
        if !self.broker.events().is_connected() {
            return None;
        }
        let config = stream_config(&self.broker).await.inspect_err(|why| {
            metrics::janitor_failed("stream");
            tracing::warn!(
                why,
                "nothing is removed from the inbox or the outbox: how long the stream keeps an event is not known"
            );
        });
        config.ok()
    }

    /// Returns the current inbox retention, which overrides a shorter setting; `None` if it is unlimited.
    fn inbox_retention(&self, stream: &Config) -> Option<Duration> {
        if let Err(error) = check_setting(self.retention, stream) {
            metrics::janitor_failed("retention");
            tracing::error!(%error, "the inbox is kept longer than configured");
        }
        inbox_retention(
            self.retention.inbox,
            protocol::nats::duration(stream, "max_age"),
            self.retention.redrive_horizon,
        )
        .unwrap_or_else(|error| error.needed)
    }
}

/// Validates the configured retention: an inbox that forgets a delivery while its event can be redelivered would allow a second
/// effect. If the stream is unreachable the check is postponed, and nothing is removed from the inbox until then.
///
/// # Errors
/// [`InboxTooShort`].
pub(crate) async fn check(retention: Retention, broker: &Broker) -> Result<(), InboxTooShort> {
    if retention.inbox.is_none() || !broker.events().is_connected() {
        return Ok(());
    }
    match stream_config(broker).await {
        Ok(stream) => check_setting(retention, &stream),
        Err(why) => {
            tracing::warn!(why, "the retention of the inbox cannot be checked yet");
            Ok(())
        }
    }
}

/// The setting only has to suit the declared age. The service that an extension waits for must be able to start.
fn check_setting(retention: Retention, stream: &Config) -> Result<(), InboxTooShort> {
    inbox_retention(retention.inbox, protocol::nats::retention::declared_age(stream), retention.redrive_horizon)
        .map(drop)
}

async fn stream_config(broker: &Broker) -> Result<Config, String> {
    let stream = broker.connection().jetstream.get_stream(STREAM).await;
    let stream = stream.map_err(|error| format!("stream {STREAM}: {error}"))?;
    Ok(serde_json::json!(stream.cached_info().config).as_object().cloned().unwrap_or_default())
}
