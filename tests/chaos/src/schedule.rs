//! The schedule of one run: its load, its faults, and when each fault begins.

use std::fmt;

use acceptance::shop;
use serde::{Deserialize, Serialize};

mod fault;
mod mail;
mod poison;

pub(crate) use fault::{Action, Break, Cut, End, Fault};
pub(crate) use mail::SmtpFailure;
pub(crate) use poison::{Corruption, PoisonTarget};

/// Which shop to start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
#[value(rename_all = "lower")]
pub(crate) enum Application {
    /// The example shop.
    #[default]
    Rust,
    /// A smaller shop on the Python library, always in the small profile.
    Python,
    /// The same on the TypeScript library.
    TypeScript,
}

/// The size of the shop to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Profile {
    /// Two processes of each service, one nats-server, one PostgreSQL server for all.
    Small,
    /// The production layout: three nats-servers; each service has a NATS account, a PostgreSQL server, and two processes on
    /// different nats-servers.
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

/// One process of a service, by its replica index. A restarted process keeps the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    pub(crate) service: Service,
    pub(crate) replica: usize,
}

/// When a fault begins: `then_millis` after `accepted` orders were accepted and `healed` other faults have ended. With zero
/// orders, it begins before the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Trigger {
    pub(crate) accepted: u32,
    #[serde(default)]
    pub(crate) healed: usize,
    pub(crate) then_millis: u64,
}

/// A fault and its trigger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) when: Trigger,
    #[serde(flatten)]
    pub(crate) what: Fault,
}

/// The order load of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Load {
    /// The minimum number of orders. More are placed while a fault is active.
    pub(crate) orders: u32,
    /// The number of concurrent clients.
    pub(crate) clients: usize,
    /// The maximum number of orders per second.
    pub(crate) per_second: u32,
}

/// The definition of one run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// Identifies the run, and determines the sequence of order kinds.
    pub(crate) seed: u64,
    /// The run's name in reports.
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) application: Application,
    pub(crate) profile: Profile,
    pub(crate) load: Load,
    pub(crate) events: Vec<Event>,
    /// Whether every armed fail-point must fire. A random schedule may arm a hit that its load never produces.
    #[serde(default)]
    pub(crate) aimed: bool,
    /// Whether nats-server acknowledges before it flushes, as it does in its default configuration.
    #[serde(default)]
    pub(crate) default_sync: bool,
    /// Whether clock skew affects the whole process, including its libraries.
    #[serde(default)]
    pub(crate) machine_clocks: bool,
}

impl Schedule {
    /// A targeted schedule, in which every armed fail-point must fire. Uses a larger profile if the faults need one.
    pub(crate) fn aimed(seed: u64, name: String, profile: Profile, load: Load, events: Vec<Event>) -> Schedule {
        let profile = events.iter().map(|event| event.what.needs()).fold(profile, Profile::max);
        Schedule {
            seed,
            name,
            application: Application::Rust,
            profile,
            load,
            events,
            aimed: true,
            default_sync: false,
            machine_clocks: false,
        }
    }

    /// The same run with other faults.
    pub(crate) fn with_events(&self, events: Vec<Event>) -> Schedule {
        Schedule { events, ..self.clone() }
    }
}

impl Application {
    pub(crate) const ALL: [Application; 3] = [Application::Rust, Application::Python, Application::TypeScript];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Application::Rust => "rust",
            Application::Python => "python",
            Application::TypeScript => "typescript",
        }
    }
}

impl Service {
    pub(crate) const ALL: [Service; 3] = [Service::Orders, Service::Payments, Service::Inventory];

    /// Converts to the acceptance harness's service type.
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
    /// Begins after this many accepted orders.
    pub(crate) fn after(accepted: u32) -> Trigger {
        Trigger { accepted, healed: 0, then_millis: 0 }
    }

    /// Begins during the recovery from the schedule's only other fault.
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
    fn a_schedule_round_trips_through_json() {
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
