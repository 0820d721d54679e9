//! Describes each fault for reports.

use std::fmt;

use super::Fault;

impl fmt::Display for Fault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::FailPoint { process, point, hit, action } => {
                write!(out, "{process} at hit {hit} of {point}: {action:?}")
            }
            Fault::Kill { process } => write!(out, "SIGKILL {process}"),
            Fault::KillBoth { service } => write!(out, "SIGKILL {}#*", service.of_shop()),
            Fault::MailerKill { replica } => write!(out, "SIGKILL notifications#{replica}"),
            Fault::MailersDie { point, hit } => write!(out, "notifications#* at hit {hit} of {point}: Kill"),
            Fault::MailServer { how, millis } => write!(out, "for {millis} ms the mail server {how}"),
            Fault::Rescaled { service } => write!(out, "{} is scaled down, up and restarted", service.of_shop()),
            Fault::Terminate { process } => write!(out, "SIGTERM {process}"),
            Fault::Pause { process, millis } => write!(out, "SIGSTOP {process} for {millis} ms"),
            Fault::SidecarKill { process } => write!(out, "SIGKILL the sidecar of {process}"),
            Fault::SidecarPause { process, millis } => write!(out, "SIGSTOP the sidecar of {process} for {millis} ms"),
            Fault::Link { service, end, how, millis } => {
                write!(out, "link {} to {end:?}: {how:?} for {millis} ms", service.of_shop())
            }
            Fault::Clock { process, seconds, millis } => {
                write!(out, "clock of {process} wrong by {seconds} s for {millis} ms")
            }
            Fault::FilesLimited { process, millis } => write!(out, "no more files for {process} for {millis} ms"),
            Fault::MemoryLimited { process, millis } => write!(out, "no more memory for {process} for {millis} ms"),
            Fault::RedeliveryStorm { service, millis } => {
                write!(out, "redelivery storm at {} for {millis} ms", service.of_shop())
            }
            Fault::BrokerKill { millis } => write!(out, "SIGKILL nats-server, down for {millis} ms"),
            Fault::BrokerRestart => write!(out, "restart nats-server"),
            Fault::NodeKill { leads, millis } => write!(out, "SIGKILL {}, down for {millis} ms", node(*leads)),
            Fault::NodeIsolated { leads, how, millis } => {
                write!(out, "{} cut off for {millis} ms: {how:?}", node(*leads))
            }
            Fault::RoutesLost { leads } => write!(out, "{} loses its routes and keeps its clients", node(*leads)),
            Fault::NodeDamaged { millis } => {
                write!(out, "SIGKILL a following nats-server, down for {millis} ms, the end of its store cut off")
            }
            Fault::NodesRolledBack { nodes, millis } => {
                write!(out, "{nodes} of three nats-servers forget what they stored in {millis} ms")
            }
            Fault::DatabaseCrash { service, millis } => {
                write!(out, "SIGKILL PostgreSQL of {}, down for {millis} ms", service.of_shop())
            }
            Fault::DatabaseFailover { service, millis } => {
                write!(out, "promote a replica of {} that is {millis} ms behind", service.of_shop())
            }
            Fault::DatabaseRestart { service } => write!(out, "restart PostgreSQL of {}", service.of_shop()),
            Fault::DatabaseClock { service, seconds, millis } => {
                write!(out, "clock of PostgreSQL of {} wrong by {seconds} s for {millis} ms", service.of_shop())
            }
            Fault::SessionsEnded { service } => write!(out, "end every session of {}", service.of_shop()),
            Fault::OutboxLocked { service, millis } => {
                write!(out, "lock the outbox of {} for {millis} ms", service.of_shop())
            }
            Fault::StockLocked { millis } => write!(out, "lock the rows of all goods for {millis} ms"),
            Fault::RowLocked { millis } => write!(out, "lock one row that clients ask for, for at least {millis} ms"),
            Fault::Overload { millis } => write!(out, "overload inventory for {millis} ms"),
            Fault::SessionsUsedUp { service, millis } => {
                write!(out, "no session left for {} for {millis} ms", service.of_shop())
            }
            Fault::TransactionOpen { service, millis } => {
                write!(out, "a transaction beside {} is open for {millis} ms", service.of_shop())
            }
            Fault::LateCommits { service, commits, delay_millis } => {
                write!(out, "{commits} commits of {} take {delay_millis} ms longer", service.of_shop())
            }
            Fault::Expired { service } => write!(out, "{} has many expired rows", service.of_shop()),
            Fault::DatabaseFlushesFail { service, millis } => {
                write!(out, "flushes of PostgreSQL of {} fail for {millis} ms", service.of_shop())
            }
            Fault::DatabaseDiskFull { service, log, millis } => {
                let what = if *log { "disk and log" } else { "disk" };
                write!(out, "{what} of PostgreSQL of {} full for {millis} ms", service.of_shop())
            }
            Fault::DatabaseDiskSlow { service, delay_millis, millis } => {
                let name = service.of_shop();
                write!(out, "flushes of PostgreSQL of {name} take {delay_millis} ms longer for {millis} ms")
            }
            Fault::SlowDisk { delay_millis, millis } => {
                write!(out, "flushes of nats-server take {delay_millis} ms longer for {millis} ms")
            }
            Fault::DiskFull { millis } => write!(out, "the disk of nats-server is full for {millis} ms"),
            Fault::WritesFail { millis } => write!(out, "writes of nats-server fail for {millis} ms"),
            Fault::FlushesFail { millis } => write!(out, "flushes of nats-server fail for {millis} ms"),
            Fault::FirstEventsRefused { millis } => write!(out, "the stream takes no OrderCreated for {millis} ms"),
            Fault::Reversed { service } => write!(out, "{} receives events in reverse", service.of_shop()),
            Fault::Duplicates { copies } => write!(out, "{copies} duplicate events"),
            Fault::Burst { copies } => write!(out, "{copies} duplicates of one event"),
            Fault::Poison { heard_by, how } => write!(out, "poison message for {heard_by}: {how}"),
            Fault::Hopeless => write!(out, "an event that fails at every attempt"),
            Fault::Deadly => write!(out, "an event that kills every process that handles it"),
            Fault::Stuck => write!(out, "an event whose handler does not return"),
            Fault::Redriven => write!(out, "an event that is dead-lettered and redriven"),
            Fault::DurableRecreated { service } => write!(out, "durable consumer of {} recreated", service.of_shop()),
            Fault::StoreRolledBack { millis } => write!(out, "the broker forgets what it acknowledged in {millis} ms"),
            Fault::EventsDeleted { events } => write!(out, "{events} stored events deleted"),
            Fault::StreamRecreated => write!(out, "the stream is recreated"),
        }
    }
}

fn node(leads: bool) -> &'static str {
    if leads { "the leading nats-server" } else { "a following nats-server" }
}
