//! Pairs of faults, in which the second hits the recovery from the first.

use super::Lists;
use crate::dice::SeededRng;
use crate::schedule::{Action, Break, End, Event, Fault, Process, Service, Trigger};
use crate::sweep::armed;

/// The fail-points at which a process dies with its work half done.
const DIES_AT: [&str; 5] = [
    "relay.after_publish_before_ack",
    "relay.after_ack_before_mark",
    "consume.after_effect_before_outbox",
    "consume.before_commit",
    "consume.after_commit_before_ack",
];
/// The fail-points at which its successor dies, as it resumes that work.
const DIES_AGAIN_AT: [&str; 4] =
    ["relay.after_claim", "relay.after_ack_before_mark", "consume.after_receive", "consume.after_commit_before_ack"];
/// The number of accepted orders after which the first fault begins.
const ACCEPTED: u32 = 12;
/// The range of delays between the end of the first fault and the second, in milliseconds.
const LATER: (u64, u64) = (20, 1_500);
/// The seed for those delays.
const SEED: u64 = 0x9a12;

/// Every pair, for every service.
pub(super) fn all() -> Lists {
    let mut dice = SeededRng::new(SEED);
    let mut lists = Vec::new();
    for service in Service::ALL {
        let name = service.of_shop();
        for first in DIES_AT {
            lists.extend(
                DIES_AGAIN_AT
                    .map(|then| (format!("{name} dies at {first}, again at {then}"), twice(service, first, then))),
            );
        }
        for (first, fault) in firsts(service) {
            for (then, second) in seconds(service) {
                let when = Trigger::in_the_recovery(ACCEPTED, dice.between(LATER.0, LATER.1));
                let events =
                    vec![Event { when: Trigger::after(ACCEPTED), what: fault.clone() }, Event { when, what: second }];
                lists.push((format!("{name}: {first}, then {then}"), events));
            }
        }
    }
    lists
}

/// Arms both replicas: the one that gets the work dies, and so does its successor.
fn twice(service: Service, first: &str, then: &str) -> Vec<Event> {
    let of_one = |replica| {
        let process = Process::new(service, replica);
        [armed(process, first, 4, Action::Kill), armed(process, then, 1, Action::Kill)]
    };
    [0, 1].into_iter().flat_map(of_one).collect()
}

fn firsts(service: Service) -> [(&'static str, Fault); 4] {
    [
        ("all killed", Fault::KillBoth { service }),
        ("the broker killed", Fault::BrokerKill { millis: 1_500 }),
        ("its database killed", Fault::DatabaseCrash { service, millis: 1_000 }),
        ("NATS silent", Fault::Link { service, end: End::Nats, how: Break::Silent, millis: 3_000 }),
    ]
}

fn seconds(service: Service) -> [(&'static str, Fault); 5] {
    [
        ("one killed", Fault::Kill { process: Process::new(service, 0) }),
        ("the broker killed", Fault::BrokerKill { millis: 500 }),
        ("its database killed", Fault::DatabaseCrash { service, millis: 500 }),
        ("its sessions ended", Fault::SessionsEnded { service }),
        ("its outbox locked", Fault::OutboxLocked { service, millis: 3_000 }),
    ]
}
