//! What `doctor` may find, by names that scripts and `docs/errors.md` share.

use serde::Serialize;

/// What is wrong, or could not be looked at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// No connection to NATS.
    BrokerUnreachable,
    /// The server lacks what the mesh uses.
    ServerTooOld,
    /// Facts are acknowledged before they are on disk.
    SyncLazy,
    /// The monitoring endpoint does not tell.
    SyncUnknown,
    /// The server has no JetStream.
    JetstreamOff,
    /// The server has JetStream, and it does not say how the stream is.
    JetstreamAway,
    /// A server lacks a part of the stream that the others have.
    CopyBehind,
    /// Whoever may only look may say facts.
    OperatorSpeaks,
    /// Whether they may could not be tried.
    PermissionsUntried,
    /// What is on the server cannot be compared with `nats/`.
    StreamUnreadable,
    /// Declared, and not on the server.
    AssetMissing,
    /// Not as declared.
    AssetDrifted,
    /// On the server, and declared nowhere.
    ConsumerUndeclared,
    /// The consumer cannot be looked at.
    DeliveryUnseen,
    /// Facts wait and nobody asks for them.
    NobodyPulls,
    /// A service has all it may have in hand and settles none of it.
    NothingSettled,
    /// Which services there are cannot be asked.
    ServicesUnknown,
    /// No replica answers.
    ServiceSilent,
    /// Replicas answer in another form than this build reads.
    ServiceUnreadable,
    /// Some replicas take no traffic.
    ReplicasNotReady,
    /// Every replica takes traffic, and something does not hold.
    ReplicasTroubled,
    /// The outbox does not answer.
    OutboxUnknown,
    /// The relay gave facts up.
    OutboxGaveUp,
    /// Committed facts are not published for longer than a passing backlog takes.
    OutboxStale,
    /// A fact that was committed does not come to a reader.
    RouteBroken,
}
