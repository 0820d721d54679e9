//! What can go wrong.

use serde::{Deserialize, Serialize};

use super::{Hearer, Mishap, Process, Profile, Service, Spoilt};

mod words;

/// What happens to a process at a fail-point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Kill,
    Panic,
    /// One task waits, and the others go on.
    Sleep {
        millis: u64,
    },
    /// The whole process stands still.
    Stop {
        millis: u64,
    },
    /// Its service loses every connection, and gets none for so long.
    CutOff {
        millis: u64,
    },
}

/// What a link leads to.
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
    /// The connection that carries the last of so many bytes of answers is reset.
    CutAnswers { bytes: u64 },
    /// The same with requests.
    CutRequests { bytes: u64 },
    /// Everything arrives so much later.
    Slow { delay_millis: u64 },
    /// So many bytes of answers per second arrive.
    Throttled { bytes_per_second: u64 },
    /// Requests arrive, answers do not, and nobody is told.
    HalfOpen,
    /// Nothing arrives and nobody is told.
    Silent,
    /// Every connection is reset and none is accepted.
    Refused,
}

/// How a nats-server is cut off from the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cut {
    /// Nothing passes.
    #[default]
    BothWays,
    /// It hears the others, and they do not hear it.
    OneWay,
    /// Nothing passes for a moment, again and again.
    Flapping,
}

/// What goes wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "fault")]
pub(crate) enum Fault {
    /// The process that is at this place when the fault is armed acts on the n-th hit of a fail-point.
    FailPoint { process: Process, point: String, hit: u32, action: Action },
    /// SIGKILL.
    Kill { process: Process },
    /// SIGKILL for both processes of a service at once.
    KillBoth { service: Service },
    /// SIGKILL for a process that writes mails.
    MailerKill { replica: usize },
    /// Both processes that write mails die at their n-th hit of a fail-point.
    MailersDie { point: String, hit: u32 },
    /// The mail server goes wrong for a while.
    MailServer { how: Mishap, millis: u64 },
    /// SIGTERM, as in a deployment.
    Terminate { process: Process },
    /// SIGSTOP, and SIGCONT later.
    Pause { process: Process, millis: u64 },
    /// A broken link of both processes of a service.
    Link { service: Service, end: End, how: Break, millis: u64 },
    /// The clock of a process jumps by so many seconds, ahead or back, and is right again later.
    Clock { process: Process, seconds: i64, millis: u64 },
    /// A process can open no more files and connections than it has, for a while.
    FilesLimited { process: Process, millis: u64 },
    /// A process gets no more memory, for a while: it dies when it needs some.
    MemoryLimited { process: Process, millis: u64 },
    /// What a service hears comes again much sooner than its slow handlers are done, and fills all that it may have in hand.
    RedeliveryStorm { service: Service, millis: u64 },
    /// SIGKILL of every nats-server at once, and a start later.
    BrokerKill { millis: u64 },
    /// A restart in order, one nats-server after the other.
    BrokerRestart,
    /// SIGKILL of one nats-server of three: the one that leads the stream, or one that follows.
    NodeKill { leads: bool, millis: u64 },
    /// One nats-server of three is cut off from the others. Services still reach it.
    NodeIsolated {
        leads: bool,
        #[serde(default)]
        how: Cut,
        millis: u64,
    },
    /// A nats-server of three that follows is killed, and has lost the end of what it stored when it comes back.
    NodeDamaged { millis: u64 },
    /// So many nats-servers of three come back with what they held a while ago, and before the others.
    NodesRolledBack { nodes: usize, millis: u64 },
    /// SIGKILL of every process of a PostgreSQL server, and a start later.
    DatabaseCrash { service: Service, millis: u64 },
    /// A restart of a PostgreSQL server in order.
    DatabaseRestart { service: Service },
    /// A PostgreSQL server is lost, and a replica is promoted that has got nothing for so long.
    DatabaseFailover { service: Service, millis: u64 },
    /// The clock of a PostgreSQL server jumps by so many seconds, ahead or back, and is right again later.
    DatabaseClock { service: Service, seconds: i64, millis: u64 },
    /// Every session of a service at its database is ended.
    SessionsEnded { service: Service },
    /// Nobody can write to the outbox of a service for a while: somebody else has its lock.
    OutboxLocked { service: Service, millis: u64 },
    /// Somebody else holds the rows that every order needs: those of the goods.
    StockLocked { millis: u64 },
    /// Somebody else takes every session that a PostgreSQL server has.
    SessionsUsedUp { service: Service, millis: u64 },
    /// Somebody else at the database of a service is in the middle of a transaction all the time.
    TransactionOpen { service: Service, millis: u64 },
    /// So many commits of a service take so much longer, after their facts have got their places in the outbox.
    LateCommits { service: Service, commits: u32, delay_millis: u64 },
    /// A service has more rows that are past their retention than one statement removes, from before its processes are armed.
    Expired { service: Service },
    /// The flushes of a PostgreSQL server fail, until it dies of it.
    DatabaseFlushesFail { service: Service, millis: u64 },
    /// The disk of a PostgreSQL server is full; `log` has it write to its log until it dies of it.
    DatabaseDiskFull { service: Service, log: bool, millis: u64 },
    /// Every flush of a PostgreSQL server to its disk takes so much longer, for a while.
    DatabaseDiskSlow { service: Service, delay_millis: u64, millis: u64 },
    /// Every flush of the nats-server to its disk takes so much longer, for a while.
    SlowDisk { delay_millis: u64, millis: u64 },
    /// The disk of a nats-server is full; it is given room, and restarted.
    DiskFull { millis: u64 },
    /// Every write of a nats-server to its disk fails; it is restarted.
    WritesFail { millis: u64 },
    /// Every flush of a nats-server fails, and its writes do not; it is restarted.
    FlushesFail { millis: u64 },
    /// The stream takes no `OrderCreated` for a while, and every fact that follows one.
    FirstFactsRefused { millis: u64 },
    /// A service hears the facts of some orders from the last to the first.
    Reversed { service: Service },
    /// Stored facts are stored again, under their ids, in the order of this seed.
    Duplicates { copies: u32 },
    /// One stored fact is stored again so many times, as fast as the server takes it.
    Burst { copies: usize },
    /// A message that nobody can read.
    Poison { heard_by: Hearer, how: Spoilt },
    /// A fact that everybody can read and nobody can handle: each try fails, until it is given up.
    Hopeless,
    /// A fact that ends every process that tries to handle it, until it is given up.
    Deadly,
    /// A fact whose handler does not return from a statement, the first time.
    Stuck,
    /// A fact that a service gives up, and that an operator has redriven when the cause is mended.
    Redriven,
    /// The durable of a service is deleted and made anew.
    DurableRecreated { service: Service },
    /// The store of the nats-server is copied, and put back so much later: what was acknowledged in between is gone.
    StoreRolledBack { millis: u64 },
    /// So many single facts are deleted from the middle of the stream, nats-servers are restarted, and services are asked to compare.
    FactsDeleted { facts: u32 },
    /// The stream is deleted and made anew, empty, with its durables.
    StreamRecreated,
}

impl Fault {
    /// Whether a handler panics.
    pub(crate) fn panics(&self) -> bool {
        matches!(self, Fault::FailPoint { action: Action::Panic, .. })
    }

    /// The service whose processes it arms, and at which fail-point.
    pub(crate) fn armed(&self) -> Option<(&'static str, &str)> {
        match self {
            Fault::FailPoint { process, point, .. } => Some((process.service.of_shop().name(), point)),
            Fault::MailersDie { point, .. } => Some(("notifications", point)),
            _ => None,
        }
    }

    /// The least shop that has what it breaks: only the larger one has nodes of a cluster, and writes mails.
    pub(crate) fn needs(&self) -> Profile {
        match self {
            Fault::NodeKill { .. }
            | Fault::NodeIsolated { .. }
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
