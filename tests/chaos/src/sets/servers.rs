//! The sets for data loss in the broker, clock skew and disk faults.

use super::Lists;
use crate::dice::SeededRng;
use crate::schedule::{Break, End, Event, Fault, Process, Profile, Service, Trigger};
use crate::sweep::at;

/// The seed for the durations and start times of faults.
const SEED: u64 = 0x5e73;
/// Clock skews in seconds: small, beyond any lease, beyond an order's deadline, and beyond a one-day retention.
const WRONG_BY: [i64; 5] = [-86_400, -3_600, 30, 7_200, 172_800];

/// Five ways to lose events or consumer positions, each alone and with each of five faults during the recovery.
pub(super) fn losses(profile: Profile) -> Lists {
    let mut dice = SeededRng::new(SEED);
    let mut lists = Vec::new();
    for (number, service) in (0..30).zip(Service::ALL.into_iter().cycle()) {
        let (loss, lost) = match number % 5 {
            // In the full profile, one node with an older history restarts first.
            0 if profile == Profile::Full => {
                ("one node forgets", Fault::NodesRolledBack { nodes: 1, millis: dice.between(300, 3_000) })
            }
            0 => ("the broker forgets a little", Fault::StoreRolledBack { millis: dice.between(100, 400) }),
            1 => ("the broker forgets", Fault::StoreRolledBack { millis: dice.between(500, 1_500) }),
            2 => ("the broker forgets much", Fault::StoreRolledBack { millis: dice.between(2_000, 5_000) }),
            3 => ("the stream is made anew", Fault::StreamRecreated),
            _ => ("a durable is made anew", Fault::DurableRecreated { service }),
        };
        let process = Process::new(service, 1);
        let (meanwhile, fault) = match number / 5 {
            0 => ("", None),
            1 => (", one killed", Some(Fault::Kill { process })),
            2 => (", all killed", Some(Fault::KillBoth { service })),
            3 => (", the broker killed", Some(Fault::BrokerKill { millis: dice.between(0, 2_000) })),
            4 => (", a database killed", Some(Fault::DatabaseCrash { service, millis: dice.between(0, 2_000) })),
            _ => (", it forgets again", Some(Fault::StoreRolledBack { millis: dice.between(300, 1_500) })),
        };
        let mut events = vec![at(10, lost)];
        let when = Trigger::in_the_recovery(10, dice.between(50, 2_000));
        events.extend(fault.map(|what| Event { when, what }));
        lists.push((format!("{loss}{meanwhile}: {}", service.of_shop()), events));
    }
    lists
}

/// Five clock skews, each combined with four other faults.
pub(super) fn clocks() -> Lists {
    // Wait until the process has noticed the jump, which takes up to two seconds.
    let later = |what| Event { when: Trigger { then_millis: 2_500, ..Trigger::after(15) }, what };
    let mut lists = Vec::new();
    let services = Service::ALL.into_iter().cycle();
    let fates = WRONG_BY.into_iter().flat_map(|seconds| (0..4).map(move |fate| (seconds, fate)));
    for ((seconds, fate), service) in fates.zip(services) {
        let clock = |replica, seconds| Fault::Clock { process: Process::new(service, replica), seconds, millis: 9_000 };
        let first = Process::new(service, 0);
        let other = Process::new(service, 1);
        let mut events = vec![at(0, clock(0, seconds))];
        let fate = match fate {
            0 => {
                events.push(later(Fault::Kill { process: first }));
                "it is killed"
            }
            1 => {
                events.push(later(Fault::Pause { process: first, millis: 12_000 }));
                "it stands still"
            }
            2 => {
                events.push(at(0, clock(1, -seconds)));
                events.push(later(Fault::Kill { process: other }));
                "the other is as wrong the other way, and is killed"
            }
            _ => {
                events.push(later(Fault::BrokerKill { millis: 1_500 }));
                "the broker is killed"
            }
        };
        lists.push((format!("{service}#0 wrong by {seconds} s, {fate}", service = service.of_shop()), events));
    }
    lists
}

/// Five disk faults, each alone, with a killed service, and with a broken link.
pub(super) fn disks() -> Lists {
    let mut lists = Vec::new();
    for (number, service) in (0..15).zip(Service::ALL.into_iter().cycle()) {
        let millis = 5_000;
        let (name, fault) = match number % 5 {
            0 => ("the disk of the broker is slow", Fault::SlowDisk { delay_millis: 200, millis }),
            1 => ("the disk of the broker is full", Fault::DiskFull { millis }),
            2 => ("the disk of the broker fails", Fault::WritesFail { millis }),
            3 => ("the disk of PostgreSQL is full", Fault::DatabaseDiskFull { service, log: false, millis }),
            _ => ("the log of PostgreSQL has no room", Fault::DatabaseDiskFull { service, log: true, millis }),
        };
        let while_it_lasts = |what| Event { when: Trigger { then_millis: 1_500, ..Trigger::after(15) }, what };
        let mut events = vec![at(15, fault)];
        let meanwhile = match number / 5 {
            0 => "",
            1 => {
                events.push(while_it_lasts(Fault::KillBoth { service }));
                ", all killed"
            }
            _ => {
                let end = End::Nats;
                let how = Break::Refused;
                events.push(while_it_lasts(Fault::Link { service, end, how, millis: 2_000 }));
                ", NATS refused"
            }
        };
        lists.push((format!("{name}{meanwhile}: {}", service.of_shop()), events));
    }
    lists
}
