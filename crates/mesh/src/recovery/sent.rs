//! Records events from the stream in the database, as if its relay had published them.

use capture::StoredEvent;
use envelope::{Subject, headers};
use sqlx::PgConnection;
use time::OffsetDateTime;

use crate::handler::tx::{REQUEST_DIGEST, Tx};
use crate::http::idempotency;
use crate::nats::STREAM;
use crate::outbox::flows;
use crate::outbox::{self, held::Published};
use crate::postgres::task_lease::{Task, TaskLease};

/// The lease and incarnation under which a recovery may write.
#[derive(Debug)]
pub(super) struct Fence {
    pub(super) lease: TaskLease,
    pub(super) incarnation: String,
    pub(super) stream_created: OffsetDateTime,
}

impl Fence {
    /// Checks the fence and locks the lease until the transaction ends, so that no two replicas redo the same request.
    pub(super) async fn holds(&self, connection: &mut PgConnection) -> sqlx::Result<bool> {
        let found = sqlx::query!(
            "select task from mesh.task_lease where task = $1 and owner = $2 and epoch = $3 and mesh.incarnation() = $4 for share",
            Task::Recovery.name(),
            self.lease.owner,
            self.lease.epoch,
            self.incarnation,
        );
        Ok(found.fetch_optional(connection).await?.is_some())
    }
}

pub(super) fn published(event: &StoredEvent) -> Published {
    Published {
        event_id: event.id(),
        event_type: event.metadata().event_type.to_string(),
        key: event.metadata().key.clone(),
        payload: event.raw().body.clone(),
        stream_sequence: i64::try_from(event.sequence()).unwrap_or(i64::MAX),
    }
}

/// Records an event as sent, and raises the version of its key to it.
///
/// A row in the outbox may have got the same id or version since the rollback, before that was noticed. It has not been published,
/// so it is dropped or renumbered.
pub(super) async fn record(connection: &mut PgConnection, fence: &Fence, event: &StoredEvent) -> sqlx::Result<()> {
    let raw = event.raw();
    let metadata = event.metadata();
    flows::remember(connection, &[metadata]).await?;
    let stored: Vec<_> =
        raw.headers.iter().filter(|(name, _)| name != headers::CE_TIME && name != headers::CE_SEQUENCE).collect();
    sqlx::query!(
        r#"
        with dropped as (
            delete from mesh.outbox where bucket_group = $1 and event_id = $2
        ), renumbered as (
            update mesh.outbox set key_version = key_version + 1
            where bucket_group = $1 and partition_key = $5 and event_id <> $2 and key_version >= $6
              and exists (select from mesh.outbox
                          where bucket_group = $1 and partition_key = $5 and event_id <> $2 and key_version = $6)
            returning key_version
        ), raised as (
            insert into mesh.key_version as k (partition_key, version)
            values ($5, greatest($6, (select max(key_version) from renumbered)))
            on conflict (partition_key) do update set version = greatest(k.version, excluded.version)
        )
        insert into mesh.outbox_sent
            (bucket_group, seq, event_id, subject, event_type, partition_key, key_version, headers, payload, occurred_at,
             created_at, attempts, stream, stream_created, stream_sequence)
        select $1, nextval(pg_get_serial_sequence('mesh.outbox', 'seq')), $2, $3, $4, $5, $6, $7, $8, $9, $9, 0, $10, $11, $12
        where not exists (select from mesh.outbox_sent where event_id = $2)
        "#,
        Subject::parse(&raw.subject).map_or(0, |subject| outbox::bucket_group(subject.bucket())),
        metadata.id,
        raw.subject,
        metadata.event_type.to_string(),
        metadata.key,
        i64::try_from(metadata.sequence).unwrap_or_default(),
        serde_json::to_string(&stored).map_err(|error| sqlx::Error::Encode(error.into()))?,
        raw.body,
        metadata.time.as_offset(),
        STREAM,
        fence.stream_created,
        i64::try_from(event.sequence()).unwrap_or(i64::MAX),
    )
    .execute(connection)
    .await?;
    Ok(())
}

/// Restores the `Idempotency-Key` of the request that published `root`, if it had one.
pub(super) async fn restore_key(tx: &mut Tx, root: &StoredEvent) -> sqlx::Result<()> {
    match root.metadata().extensions.iter().find(|(name, _)| name == REQUEST_DIGEST) {
        Some((_, digest)) => idempotency::restore(tx, root.emitter(), root.occurrence(), digest).await,
        None => Ok(()),
    }
}
