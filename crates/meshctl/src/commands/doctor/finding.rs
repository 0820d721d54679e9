//! The findings of `doctor`, named as in its JSON output and `docs/errors.md`.

use serde::Serialize;

/// A problem, or a check that could not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// No connection to NATS.
    BrokerUnreachable,
    /// The server lacks features that the mesh uses.
    ServerTooOld,
    /// Events are acknowledged before they are on disk.
    SyncLazy,
    /// The monitoring endpoint does not report the sync interval.
    SyncUnknown,
    /// The server has no JetStream.
    JetstreamOff,
    /// JetStream is enabled, but unavailable.
    JetstreamAway,
    /// A replica of the stream lags behind the others.
    CopyBehind,
    /// The operator is allowed to publish events.
    OperatorSpeaks,
    /// The operator's permissions could not be tested.
    PermissionsUntried,
    /// The server's configuration cannot be compared with `nats/`.
    StreamUnreadable,
    /// A declared stream, bucket or consumer does not exist on the server.
    AssetMissing,
    /// A stream, bucket or consumer differs from its declaration.
    AssetDrifted,
    /// A durable consumer exists on the server but is not declared.
    ConsumerUndeclared,
    /// The consumer's state cannot be read.
    DeliveryUnseen,
    /// Events are pending and no replica pulls them.
    NobodyPulls,
    /// A service has its maximum of messages in flight and acknowledges none.
    NothingSettled,
    /// Service discovery failed.
    ServicesUnknown,
    /// No replica answers.
    ServiceSilent,
    /// This build cannot parse the replicas' replies.
    ServiceUnreadable,
    /// Some replicas are not ready.
    ReplicasNotReady,
    /// Every replica is ready, but a health check fails.
    ReplicasTroubled,
    /// The outbox status request failed.
    OutboxUnknown,
    /// Outbox events have exhausted their retries.
    OutboxGaveUp,
    /// Committed events stay unpublished for longer than a normal backlog explains.
    OutboxStale,
    /// A committed probe event did not reach the stream.
    RouteBroken,
}
