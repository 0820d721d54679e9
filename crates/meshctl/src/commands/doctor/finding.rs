//! The findings of `doctor`, named as in its JSON output and `docs/errors.md`.

use serde::Serialize;

/// A problem, or a check that could not run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Finding {
    /// No connection to NATS.
    BrokerUnreachable,
    /// The server lacks features that the mesh uses.
    ServerTooOld,
    /// Events are acknowledged before they are on disk.
    SyncLazy,
    /// The monitoring endpoint does not report the sync interval.
    SyncUnknown,
    /// The certificates of the connection to NATS cannot be read.
    CertificatesUnknown,
    /// A NATS certificate expires within 30 days.
    CertificateExpiring,
    /// A NATS certificate has expired.
    CertificateExpired,
    /// The server has no JetStream.
    JetstreamOff,
    /// JetStream is enabled, but unavailable.
    JetstreamAway,
    /// A replica of the stream lags behind the others.
    CopyBehind,
    /// The operator is allowed to publish events.
    OperatorSpeaks,
    /// All clients log in with one token, so none has permissions of its own.
    TokenShared,
    /// The operator's permissions could not be tested.
    PermissionsUntried,
    /// A service may reply to any subject, and so publish as another service.
    RepliesUnconfined,
    /// A service is in the NATS account of the streams, and could delete them.
    AccountShared,
    /// The server's configuration cannot be compared with `nats/`.
    StreamUnreadable,
    /// A declared stream, bucket or consumer does not exist on the server.
    AssetMissing,
    /// A stream, bucket or consumer differs from its declaration.
    AssetDrifted,
    /// A durable consumer exists on the server but is not declared.
    ConsumerUndeclared,
    /// The deployed contracts cannot be read.
    ContractsUnknown,
    /// A deployed service has not declared its schemas or its needs.
    ContractsUnchecked,
    /// A subscriber consumes an event that no deployed service declares yet.
    EventAwaited,
    /// A deployed publisher does not publish what a subscriber needs.
    ContractBroken,
    /// The stream's size or its limit is not known.
    SpaceUnknown,
    /// The stream is over 90 % full, or will be full within a week.
    StreamFilling,
    /// The stream is full, so events wait in the outboxes.
    StreamFull,
    /// The age of the consumers' waiting events cannot be read.
    RetentionUnknown,
    /// A consumer's events have waited for nearly the stream's declared age, or longer.
    ConsumerAbandoned,
    /// Events may have expired before a service read them, so it delivers nothing.
    EventsExpired,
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
    /// Several replicas can handle a key's events in any order, and their consumer does not say that this is intended.
    ReplicasUnordered,
    /// The version of a program's library is not known.
    LibraryUnknown,
    /// A program's library is older than its sidecar, or may be.
    LibraryOutdated,
    /// A database server would run out of connections, or nearly, if the pools were full.
    ConnectionsScarce,
    /// The pool on which a replica's handlers run has been full for five seconds, so work waits.
    PoolFull,
    /// The replicas' subscribers cannot be listed.
    SubscribersUnknown,
    /// A replica has a subscriber that its consumer does not declare.
    SubscriberUndeclared,
    /// A subscriber is declared, and no running replica has it.
    SubscriberAbsent,
    /// A rollout has declared a subscriber that no ready replica has, so its keys wait.
    RolloutStalled,
    /// A new read model lacks events that the stream no longer had, or too many cron runs were missed to make up all.
    WorkOmitted,
    /// A service's dead letters cannot be listed.
    DeadLettersUnknown,
    /// A service has parked or dead deliveries.
    DeadLettersWaiting,
    /// Deliveries diverged after a rollback of the database, and wait for a person.
    DeadLettersDiverged,
    /// The outbox status request failed.
    OutboxUnknown,
    /// Outbox events have exhausted their retries.
    OutboxGaveUp,
    /// Committed events stay unpublished for longer than a normal backlog explains.
    OutboxStale,
    /// A committed probe event did not reach the stream.
    RouteBroken,
}
