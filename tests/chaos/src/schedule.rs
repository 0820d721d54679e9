//! What happens in one run: who is loaded how much, what breaks, and when.

use std::fmt;

use acceptance::shop;
use serde::{Deserialize, Serialize};

mod fault;
mod mail;
mod poison;

pub(crate) use fault::{Action, Break, Cut, End, Fault};
pub(crate) use mail::Mishap;
pub(crate) use poison::{Hearer, Spoilt};

/// How much of a shop is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Profile {
    /// Two processes of each service, one nats-server, one PostgreSQL server for all.
    Small,
    /// Two processes of each service, a PostgreSQL server for each service, a cluster of three nats-servers.
    Full,
}

/// One service with a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Service {
    Orders,
    Payments,
    Inventory,
}

/// One process of a service, by its place among the replicas. The process after it has the same place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) service: Service,
    pub(crate) replica: usize,
}

/// When a fault begins: so many orders were accepted, so many other faults are over, and so long after that. Zero orders is
/// before the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trigger {
    pub(crate) accepted: u32,
    #[serde(default)]
    pub(crate) healed: usize,
    pub(crate) then_millis: u64,
}

/// One fault at its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) when: Trigger,
    #[serde(flatten)]
    pub(crate) what: Fault,
}

/// What customers do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Orders at least; more while a fault is not over.
    pub(crate) orders: u32,
    /// Customers at the same time.
    pub(crate) clients: usize,
    /// Orders in a second at most.
    pub(crate) per_second: u32,
}

/// One run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// Names the run, and decides which kinds of orders come in which order.
    pub(crate) seed: u64,
    /// What it is for, as its report calls it.
    pub(crate) name: String,
    pub(crate) profile: Profile,
    pub(crate) load: Load,
    pub(crate) events: Vec<Event>,
    /// Whether every fail-point that it arms has to strike. Of a schedule that is drawn, a hit may be more than its load makes.
    #[serde(default)]
    pub(crate) aimed: bool,
    /// Whether nats-server acknowledges before it has flushed, as one does that somebody else has set up.
    #[serde(default)]
    pub(crate) default_sync: bool,
    /// Whether a wrong clock of a process is that of its machine, which its libraries go by too. It takes libfaketime.
    #[serde(default)]
    pub(crate) machine_clocks: bool,
}

impl Schedule {
    /// A run of these faults in this shop, or in the larger one that they need. Every fail-point that it arms has to strike.
    pub(crate) fn aimed(seed: u64, name: String, profile: Profile, load: Load, events: Vec<Event>) -> Schedule {
        let profile = events.iter().map(|event| event.what.needs()).fold(profile, Profile::max);
        Schedule { seed, name, profile, load, events, aimed: true, default_sync: false, machine_clocks: false }
    }

    /// The same run with other faults.
    pub(crate) fn with_events(&self, events: Vec<Event>) -> Schedule {
        Schedule { events, ..self.clone() }
    }
}

impl Service {
    pub(crate) const ALL: [Service; 3] = [Service::Orders, Service::Payments, Service::Inventory];

    /// The same service, as the shop calls it.
    pub(crate) fn of_shop(self) -> shop::Service {
        match self {
            Service::Orders => shop::Service::Orders,
            Service::Payments => shop::Service::Payments,
            Service::Inventory => shop::Service::Inventory,
        }
    }
}

impl Process {
    pub(crate) fn new(service: Service, replica: usize) -> Process {
        Process { service, replica }
    }
}

impl Trigger {
    /// After so many orders.
    pub(crate) fn after(accepted: u32) -> Trigger {
        Trigger { accepted, healed: 0, then_millis: 0 }
    }

    /// In the recovery from the fault before this one, the only one beside it.
    pub(crate) fn in_the_recovery(accepted: u32, then_millis: u64) -> Trigger {
        Trigger { accepted, healed: 1, then_millis }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}#{}", self.service.of_shop(), self.replica)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Trigger { accepted, healed, then_millis } = self.when;
        let healed = if healed > 0 { format!(" and {healed} faults") } else { String::new() };
        write!(out, "after {accepted} orders{healed} + {then_millis} ms: {}", self.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_survives_its_file() {
        let process = Process::new(Service::Payments, 1);
        let what = Fault::FailPoint { process, point: "relay.mid_batch".to_owned(), hit: 3, action: Action::Kill };
        let link = Fault::Link {
            service: Service::Orders,
            end: End::Database,
            how: Break::CutAnswers { bytes: 7 },
            millis: 9,
        };
        let events = [what, link].map(|what| Event { when: Trigger::in_the_recovery(4, 5), what });
        let load = Load { orders: 10, clients: 2, per_second: 30 };
        let schedule = Schedule::aimed(7, "seven".to_owned(), Profile::Small, load, events.into());
        let text = serde_json::to_string(&schedule).unwrap();
        assert_eq!(serde_json::from_str::<Schedule>(&text).unwrap(), schedule);
    }
}
