//! The faults that a schedule can inject.

use serde::{Deserialize, Serialize};

use super::{Corruption, PoisonTarget, Process, Profile, Service, SmtpFailure};

mod words;

/// The action that a process performs at a fail-point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Kill,
    Panic,
    /// The current task sleeps, and the others continue.
    Sleep {
        millis: u64,
    },
    /// The whole process is paused.
    Stop {
        millis: u64,
    },
    /// The service loses every connection, and cannot reconnect for `millis`.
    CutOff {
        millis: u64,
    },
}

/// The server at the other end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum End {
    Database,
    Nats,
}

/// How a link is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Break {
    /// The connection is reset after `bytes` more bytes of responses.
    CutAnswers { bytes: u64 },
    /// The connection is reset after `bytes` more bytes of requests.
    CutRequests { bytes: u64 },
    /// All traffic is delayed.
    Slow { delay_millis: u64 },
    /// The bandwidth of responses is limited.
    Throttled { bytes_per_second: u64 },
    /// Requests arrive, and responses are silently dropped.
    HalfOpen,
    /// All traffic is silently dropped.
    Silent,
    /// Every connection is reset and none is accepted.
    Refused,
}

/// How a nats-server is partitioned from the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cut {
    /// No traffic passes in either direction.
    #[default]
    BothWays,
    /// The node receives from the others, but they do not receive from it.
    OneWay,
    /// The partition repeatedly comes and goes.
    Flapping,
}

/// A fault that the suite can inject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub(crate) enum Fault {
    /// The process performs `action` at the n-th hit of a fail-point.
    FailPoint { process: Process, point: String, hit: u32, action: Action },
    /// SIGKILL.
    Kill { process: Process },
    /// SIGKILL for both processes of a service at once.
    KillBoth { service: Service },
    /// SIGKILL for one notifications process.
    MailerKill { replica: usize },
    /// Both notifications processes die at their n-th hit of a fail-point.
    MailersDie { point: String, hit: u32 },
    /// The mail server misbehaves for a while.
    MailServer { how: SmtpFailure, millis: u64 },
    /// SIGTERM, as in a deployment.
    Terminate { process: Process },
    /// A service of four replicas is scaled down to two and up again, and then restarted one replica at a time.
    Rescaled { service: Service },
    /// SIGSTOP, and SIGCONT later.
    Pause { process: Process, millis: u64 },
    /// SIGKILL for the sidecar of a program on a library.
    SidecarKill { process: Process },
    /// SIGSTOP for that sidecar, and SIGCONT later.
    SidecarPause { process: Process, millis: u64 },
    /// A network fault between both processes of a service and one of their servers.
    Link { service: Service, end: End, how: Break, millis: u64 },
    /// A process's clock jumps ahead or back, and is corrected later.
    Clock { process: Process, seconds: i64, millis: u64 },
    /// A process can open no more files and connections than it has, for a while.
    FilesLimited { process: Process, millis: u64 },
    /// A process gets no more memory, for a while: it dies when it needs some.
    MemoryLimited { process: Process, millis: u64 },
    /// Messages are redelivered much faster than the slowed handlers finish, and fill the service's acknowledgement window.
    RedeliveryStorm { service: Service, millis: u64 },
    /// SIGKILL of every nats-server at once, and a start later.
    BrokerKill { millis: u64 },
    /// A graceful rolling restart of the nats-servers.
    BrokerRestart,
    /// SIGKILL of one node of the cluster: the stream's leader, or a follower.
    NodeKill { leads: bool, millis: u64 },
    /// One node of the cluster is partitioned from the others. Services still reach it.
    NodeIsolated {
        leads: bool,
        #[serde(default)]
        how: Cut,
        millis: u64,
    },
    /// One node of the cluster loses its routes and keeps its clients, until orders have ended without it.
    RoutesLost { leads: bool },
    /// A follower is killed, and restarts with a truncated store.
    NodeDamaged { millis: u64 },
    /// Some nodes of the cluster restart from an older copy of their stores, before the others.
    NodesRolledBack { nodes: usize, millis: u64 },
    /// SIGKILL of every process of a PostgreSQL server, and a start later.
    DatabaseCrash { service: Service, millis: u64 },
    /// A graceful restart of a PostgreSQL server.
    DatabaseRestart { service: Service },
    /// A PostgreSQL server is lost, and a replica that lags by `millis` is promoted.
    DatabaseFailover { service: Service, millis: u64 },
    /// A PostgreSQL server's clock jumps ahead or back, and is corrected later.
    DatabaseClock { service: Service, seconds: i64, millis: u64 },
    /// Every database session of a service is terminated.
    SessionsEnded { service: Service },
    /// Another session locks a service's outbox against writes for a while.
    OutboxLocked { service: Service, millis: u64 },
    /// Another session locks the stock rows, which every order needs.
    StockLocked { millis: u64 },
    /// Another session locks one stock row for at least `millis`, while retrying clients keep asking for it.
    RowLocked { millis: u64 },
    /// Retrying clients arrive at inventory four times as fast as it can answer them.
    Overload { millis: u64 },
    /// Another client occupies every session of a PostgreSQL server.
    SessionsUsedUp { service: Service, millis: u64 },
    /// Another session holds a long transaction open in a service's database.
    TransactionOpen { service: Service, millis: u64 },
    /// Some of a service's commits are delayed after their outbox rows have been numbered.
    LateCommits { service: Service, commits: u32, delay_millis: u64 },
    /// A service has more expired rows than one statement deletes. They are inserted before its processes are armed.
    Expired { service: Service },
    /// The flushes of a PostgreSQL server fail, until it crashes.
    DatabaseFlushesFail { service: Service, millis: u64 },
    /// The disk of a PostgreSQL server is full. With `log`, the server writes WAL until it crashes.
    DatabaseDiskFull { service: Service, log: bool, millis: u64 },
    /// Every flush of a PostgreSQL server is delayed, for a while.
    DatabaseDiskSlow { service: Service, delay_millis: u64, millis: u64 },
    /// Every flush of the nats-server is delayed, for a while.
    SlowDisk { delay_millis: u64, millis: u64 },
    /// The disk of a nats-server is full. Afterwards space is freed and the server is restarted.
    DiskFull { millis: u64 },
    /// Every write of a nats-server to its disk fails; it is restarted.
    WritesFail { millis: u64 },
    /// Every flush of a nats-server fails, and its writes do not; it is restarted.
    FlushesFail { millis: u64 },
    /// The stream rejects `OrderCreated` for a while, but accepts every later event type.
    FirstEventsRefused { millis: u64 },
    /// A service without order across replicas receives the events of some orders in reverse.
    Reversed { service: Service },
    /// Events that the seed selects are stored again under their ids.
    Duplicates { copies: u32 },
    /// One event is stored again many times, as fast as the server accepts it.
    Burst { copies: usize },
    /// An unreadable message.
    Poison { heard_by: PoisonTarget, how: Corruption },
    /// A readable event that fails at every attempt, until its retries are exhausted.
    Hopeless,
    /// An event that kills every process that handles it, until its retries are exhausted.
    Deadly,
    /// An event whose handler hangs in a statement at the first attempt.
    Stuck,
    /// An event that is dead-lettered, and redriven by an operator once the cause is fixed.
    Redriven,
    /// A service's durable consumer is deleted and recreated.
    DurableRecreated { service: Service },
    /// The broker's store is copied and restored `millis` later, which loses everything acknowledged in between.
    StoreRolledBack { millis: u64 },
    /// Random events are deleted from the stream, the nats-servers are restarted, and the services are asked to reconcile.
    EventsDeleted { events: u32 },
    /// The stream and its durable consumers are deleted and recreated empty.
    StreamRecreated,
}

impl Fault {
    /// Whether a handler panics.
    pub(crate) fn panics(&self) -> bool {
        matches!(self, Fault::FailPoint { action: Action::Panic, .. })
    }

    /// Whether the suite limits the time that the shop takes to recover from this fault.
    pub(crate) fn is_timed(&self) -> bool {
        matches!(self, Fault::Overload { .. } | Fault::RowLocked { .. } | Fault::RoutesLost { .. })
    }

    /// Whether the fault fills a pool with requests. The shop then has pools of five connections, so that few clients are enough.
    pub(crate) fn fills_a_pool(&self) -> bool {
        matches!(self, Fault::Overload { .. } | Fault::RowLocked { .. })
    }

    /// Whether services must commit a key's events in the order that the stream has at the end. A republished event gets a new
    /// place in the stream, and a dead letter holds back its own subscriber only.
    pub(crate) fn keeps_order(&self) -> bool {
        !matches!(
            self,
            Fault::StoreRolledBack { .. }
                | Fault::NodesRolledBack { .. }
                | Fault::EventsDeleted { .. }
                | Fault::StreamRecreated
                | Fault::Poison { .. }
                | Fault::Redriven
                | Fault::Reversed { .. }
        )
    }

    /// The service and the fail-point that this fault arms, if any.
    pub(crate) fn armed(&self) -> Option<(&'static str, &str)> {
        match self {
            Fault::FailPoint { process, point, .. } => Some((process.service.of_shop().name(), point)),
            Fault::MailersDie { point, .. } => Some(("notifications", point)),
            _ => None,
        }
    }

    /// The smallest profile that supports this fault. Only the full one has a cluster and the notifications service.
    pub(crate) fn needs(&self) -> Profile {
        match self {
            Fault::NodeKill { .. }
            | Fault::NodeIsolated { .. }
            | Fault::RoutesLost { .. }
            | Fault::NodeDamaged { .. }
            | Fault::NodesRolledBack { .. }
            | Fault::MailerKill { .. }
            | Fault::MailersDie { .. }
            | Fault::MailServer { .. } => Profile::Full,
            Fault::Poison { heard_by, .. } => heard_by.needs(),
            _ => Profile::Small,
        }
    }
}
