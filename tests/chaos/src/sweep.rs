//! The sweep: injects every fault once, so that coverage does not depend on luck.

use crate::coverage::ANYWHERE;
use crate::schedule::{Action, Break, Cut, End, Event, Fault, Load, Process, Profile, Schedule, Service, Trigger};

mod mails;
mod order;

/// A small load, with several orders of each kind.
const LOAD: Load = Load { orders: 40, clients: 6, per_second: 40 };
/// The load of the run without a fault: long enough for the deliveries of a cluster to overtake each other many times.
const FAULTLESS_LOAD: Load = Load { orders: 200, ..LOAD };
/// The hits that kill: the first, and then a later one in the restarted process.
const HITS: [u32; 2] = [1, 5];
/// Points that need more than a kill at a hit; their schedules are written out below.
const SPECIAL: [&str; 3] = ["relay.mid_batch", "reconcile.before_republish", "shutdown.drain"];
/// The first seed of the sweep, far from hand-picked seeds.
const SEEDS: u64 = 1 << 40;

/// The sweep's schedules, each with its own seed. A schedule uses a larger profile if its faults need one.
pub(crate) fn all(profile: Profile) -> Vec<Schedule> {
    let mut lists = Vec::new();
    for service in Service::ALL {
        points(service, &mut lists);
        processes(service, &mut lists);
        links(service, &mut lists);
        clocks_of_databases(service, &mut lists);
    }
    stores(&mut lists);
    of_the_full_shop(&mut lists);
    lists.push(("the goods are locked".to_owned(), vec![at(12, Fault::StockLocked { millis: 5_000 })]));
    mails::all(&mut lists);
    order::all(&mut lists);
    lists.extend(Service::ALL.map(janitor));
    let flushes = [
        ("flushes of the broker fail", Fault::FlushesFail { millis: 3_000 }),
        ("flushes of PostgreSQL fail", Fault::DatabaseFlushesFail { service: Service::Payments, millis: 3_000 }),
    ];
    lists.extend(flushes.map(|(name, fault)| (name.to_owned(), vec![at(15, fault)])));
    order::across_replicas(&mut lists);
    let timed = [
        ("timed: inventory is overloaded", Fault::Overload { millis: 10_000 }),
        ("timed: a row is locked", Fault::RowLocked { millis: 5_000 }),
        ("timed: the leading node loses its routes", Fault::RoutesLost { leads: true }),
        ("timed: a following node loses its routes", Fault::RoutesLost { leads: false }),
    ];
    lists.extend(timed.map(|(name, fault)| (name.to_owned(), vec![at(15, fault)])));
    let mut schedules = numbered(SEEDS, profile, lists);
    let seed = SEEDS + schedules.len() as u64;
    schedules.push(Schedule::aimed(seed, "no fault".to_owned(), Profile::Full, FAULTLESS_LOAD, Vec::new()));
    schedules
}

/// Turns lists of faults into schedules with the sweep's load and consecutive seeds from `first`. A schedule uses a larger
/// profile if its faults need one.
pub(crate) fn numbered(first: u64, profile: Profile, lists: Lists) -> Vec<Schedule> {
    (first..).zip(lists).map(|(seed, (name, events))| Schedule::aimed(seed, name, profile, LOAD, events)).collect()
}

/// The name and the faults of each run in a set.
pub(crate) type Lists = Vec<(String, Vec<Event>)>;

pub(crate) fn at(accepted: u32, what: Fault) -> Event {
    Event { when: Trigger::after(accepted), what }
}

pub(crate) fn armed(process: Process, point: &str, hit: u32, action: Action) -> Event {
    at(0, Fault::FailPoint { process, point: point.to_owned(), hit, action })
}

/// The fail-points that every service reaches in normal operation.
pub(crate) fn ordinary_points() -> impl Iterator<Item = &'static str> {
    ANYWHERE.into_iter().filter(|point| !SPECIAL.contains(point))
}

fn points(service: Service, lists: &mut Lists) {
    let name = service.of_shop();
    for point in ordinary_points() {
        // Arm both replicas: the one that gets the work dies, and so does its successor.
        let events = [0, 1]
            .into_iter()
            .flat_map(|replica| HITS.map(|hit| armed(Process::new(service, replica), point, hit, Action::Kill)));
        lists.push((format!("{name} dies at {point}"), events.collect()));
    }
    for point in ["consume.before_commit", "relay.after_ack_before_mark"] {
        let events = [0, 1].map(|replica| armed(Process::new(service, replica), point, 2, Action::Panic));
        lists.push((format!("{name} panics at {point}"), events.into()));
    }
    // Longer than a lease and than the acknowledgement timeout.
    let slow = Action::Sleep { millis: 12_000 };
    for point in ["relay.after_claim", "consume.before_commit"] {
        // A late, harmless fault keeps the load running until the restarted, slow process has its share of the work again.
        let later = Trigger { then_millis: 6_000, ..Trigger::after(1) };
        let events = vec![
            armed(Process::new(service, 0), point, 3, slow),
            Event { when: later, what: Fault::Duplicates { copies: 1 } },
        ];
        lists.push((format!("{name} is slow at {point}"), events));
    }
    // A backlog goes out in atomic batches; the process dies in the middle of one.
    let backlog = [0, 1].map(|replica| armed(Process::new(service, replica), "relay.mid_batch", 12, Action::Kill));
    let mut events: Vec<Event> = backlog.into();
    events.push(at(5, Fault::BrokerKill { millis: 1_500 }));
    lists.push((format!("{name} dies in a batch"), events));
    let mut events = vec![armed(Process::new(service, 0), "shutdown.drain", 1, Action::Kill)];
    events.push(at(10, Fault::Terminate { process: Process::new(service, 0) }));
    lists.push((format!("{name} dies while it drains"), events));
    let mut events: Vec<Event> = [0, 1]
        .map(|replica| armed(Process::new(service, replica), "reconcile.before_republish", 1, Action::Kill))
        .into();
    // Long enough for every service to publish an event that is then lost.
    events.push(at(10, Fault::StoreRolledBack { millis: 2_500 }));
    lists.push((format!("{name} dies while it puts lost events back"), events));
}

/// Kills the janitor at its second statement. The first deletes published events, none of which has expired; the second leaves
/// some expired replies for a third.
fn janitor(service: Service) -> (String, Vec<Event>) {
    let mut events = vec![at(0, Fault::Expired { service })];
    events.extend([0, 1].map(|replica| armed(Process::new(service, replica), "janitor.mid_delete", 2, Action::Kill)));
    (format!("{} dies while it removes what is old", service.of_shop()), events)
}

fn processes(service: Service, lists: &mut Lists) {
    let name = service.of_shop();
    let first = Process::new(service, 0);
    let faults = [
        ("killed", Fault::Kill { process: first }),
        ("all killed", Fault::KillBoth { service }),
        ("terminated", Fault::Terminate { process: first }),
        ("paused", Fault::Pause { process: first, millis: 12_000 }),
        ("has its sessions ended", Fault::SessionsEnded { service }),
        ("cannot write to its outbox", Fault::OutboxLocked { service, millis: 4_000 }),
        ("durable made anew", Fault::DurableRecreated { service }),
        ("gets no more memory", Fault::MemoryLimited { process: first, millis: 6_000 }),
        ("consumes everything again and again", Fault::RedeliveryStorm { service, millis: 8_000 }),
        ("finds no session left", Fault::SessionsUsedUp { service, millis: 4_000 }),
        ("an hour ahead", Fault::Clock { process: first, seconds: 3_600, millis: 8_000 }),
        ("an hour behind", Fault::Clock { process: first, seconds: -3_600, millis: 8_000 }),
    ];
    lists.extend(faults.map(|(what, fault)| (format!("{name} {what}"), vec![at(12, fault)])));
    // Break the connections too, so that the process must reconnect while it cannot open any.
    let nothing_more = vec![
        at(12, Fault::FilesLimited { process: first, millis: 6_000 }),
        at(14, Fault::SessionsEnded { service }),
        at(14, Fault::Link { service, end: End::Nats, how: Break::Refused, millis: 300 }),
    ];
    lists.push((format!("{name} can open nothing more"), nothing_more));
    // This transaction blocks everything that waits for the oldest transaction to end.
    let open = Fault::TransactionOpen { service, millis: 60_000 };
    lists.push((format!("{name} beside an open transaction"), vec![at(0, open)]));
    // The skew lasts for the whole load, so the killed process held its leases with a clock that was hours off.
    let wrong =
        |replica, seconds| at(0, Fault::Clock { process: Process::new(service, replica), seconds, millis: 12_000 });
    let apart = vec![wrong(0, 7_200), wrong(1, -7_200), at(20, Fault::Kill { process: first })];
    lists.push((format!("{name} with clocks that are hours apart"), apart));
}

/// Skews the database clock, which leases, retries and deadlines use, by more than any lease and less than an order's deadline.
/// A process that dies meanwhile leaves a lease that expires much later, or has already expired.
fn clocks_of_databases(service: Service, lists: &mut Lists) {
    for (seconds, wrong) in [(1_800, "ahead"), (-1_800, "behind")] {
        let clock = at(5, Fault::DatabaseClock { service, seconds, millis: 9_000 });
        let name = format!("the clock of the database of {} is {wrong}", service.of_shop());
        lists.push((name.clone(), vec![clock.clone()]));
        let killed =
            Event { when: Trigger { then_millis: 6_000, ..Trigger::after(5) }, what: Fault::KillBoth { service } };
        lists.push((format!("{name}, and all are killed"), vec![clock, killed]));
    }
}

fn links(service: Service, lists: &mut Lists) {
    let breaks = [
        Break::CutAnswers { bytes: 700 },
        Break::CutRequests { bytes: 700 },
        Break::Slow { delay_millis: 150 },
        Break::Throttled { bytes_per_second: 4_000 },
        Break::HalfOpen,
        Break::Silent,
        Break::Refused,
    ];
    for end in [End::Database, End::Nats] {
        for how in breaks {
            let name = format!("{} to {end:?}: {how:?}", service.of_shop());
            lists.push((name, vec![at(10, Fault::Link { service, end, how, millis: 3_000 })]));
        }
    }
}

fn stores(lists: &mut Lists) {
    let alone = [
        ("the broker is killed", Fault::BrokerKill { millis: 2_000 }),
        ("the broker is restarted", Fault::BrokerRestart),
        ("the broker forgets", Fault::StoreRolledBack { millis: 800 }),
        ("the stream is made anew", Fault::StreamRecreated),
        ("PostgreSQL is killed", Fault::DatabaseCrash { service: Service::Payments, millis: 1_000 }),
        ("PostgreSQL of orders fails over", Fault::DatabaseFailover { service: Service::Orders, millis: 2_000 }),
        ("PostgreSQL of payments fails over", Fault::DatabaseFailover { service: Service::Payments, millis: 2_000 }),
        ("PostgreSQL of inventory fails over", Fault::DatabaseFailover { service: Service::Inventory, millis: 2_000 }),
        ("PostgreSQL is restarted", Fault::DatabaseRestart { service: Service::Payments }),
        (
            "the disk of PostgreSQL is full",
            Fault::DatabaseDiskFull { service: Service::Payments, log: false, millis: 5_000 },
        ),
        (
            "the log of PostgreSQL has no room",
            Fault::DatabaseDiskFull { service: Service::Payments, log: true, millis: 5_000 },
        ),
        (
            "the disk of PostgreSQL is slow",
            Fault::DatabaseDiskSlow { service: Service::Payments, delay_millis: 300, millis: 5_000 },
        ),
        ("single events are deleted", Fault::EventsDeleted { events: 20 }),
        ("the disk of the broker is slow", Fault::SlowDisk { delay_millis: 300, millis: 5_000 }),
        ("the disk of the broker is full", Fault::DiskFull { millis: 5_000 }),
        ("the disk of the broker fails", Fault::WritesFail { millis: 5_000 }),
        ("events are repeated", Fault::Duplicates { copies: 60 }),
        ("one event is repeated a thousand times", Fault::Burst { copies: 1_000 }),
    ];
    lists.extend(alone.map(|(name, fault)| (name.to_owned(), vec![at(15, fault)])));
    let killed = Fault::KillBoth { service: Service::Payments };
    let killed = Event { when: Trigger { then_millis: 20_000, ..Trigger::after(15) }, what: killed };
    lists.push(("an event fails at every try".to_owned(), vec![at(15, Fault::Hopeless), killed]));
    let mut redriven = vec![at(15, Fault::Redriven)];
    redriven.extend([0, 1].map(|replica| {
        let process = Process::new(Service::Payments, replica);
        let point = "redrive.after_requeue".to_owned();
        at(0, Fault::FailPoint { process, point, hit: 1, action: Action::Kill })
    }));
    lists.push(("an event is dead-lettered, and the process that redrives it dies".to_owned(), redriven));
}

/// Adds the faults that need the full profile: a NATS cluster, or the notifications service.
fn of_the_full_shop(lists: &mut Lists) {
    for (leads, which) in [(true, "the leading node"), (false, "a following node")] {
        lists.push((format!("{which} is killed"), vec![at(15, Fault::NodeKill { leads, millis: 5_000 })]));
        let ways = [("", Cut::BothWays), (" one way", Cut::OneWay), (" again and again", Cut::Flapping)];
        lists.extend(ways.map(|(way, how)| {
            (format!("{which} is cut off{way}"), vec![at(15, Fault::NodeIsolated { leads, how, millis: 12_000 })])
        }));
    }
    let mailers = [0, 1].map(|replica| at(15, Fault::MailerKill { replica }));
    lists.push(("notifications all killed".to_owned(), mailers.into()));
    let damaged = Fault::NodeDamaged { millis: 1_000 };
    lists.push(("a following node loses the end of its store".to_owned(), vec![at(15, damaged)]));
    for nodes in [1, 2] {
        lists.push((
            format!("{nodes} of three nodes forget"),
            vec![at(15, Fault::NodesRolledBack { nodes, millis: 800 })],
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_common_fail_point_is_armed_in_every_service() {
        let all = all(Profile::Small);
        for point in ANYWHERE {
            for service in Service::ALL {
                let struck = all.iter().flat_map(|schedule| &schedule.events).any(|event| {
                    matches!(&event.what, Fault::FailPoint { process, point: at, .. }
                        if process.service == service && at == point)
                });
                assert!(struck, "{point} of {service:?}");
            }
        }
    }

    #[test]
    fn every_fail_point_is_armed() {
        let all = all(Profile::Small);
        let armed = all.iter().flat_map(|schedule| &schedule.events).filter_map(|event| event.what.armed());
        assert_eq!(armed.map(|(_, point)| point).collect::<BTreeSet<_>>(), crate::coverage::all().collect());
    }

    #[test]
    fn seeds_and_names_are_unique() {
        let all = all(Profile::Small);
        assert_eq!(all.iter().map(|schedule| schedule.seed).collect::<BTreeSet<_>>().len(), all.len());
        assert_eq!(all.iter().map(|schedule| &schedule.name).collect::<BTreeSet<_>>().len(), all.len());
    }

    #[test]
    fn faults_that_need_the_full_profile_always_get_it() {
        let of =
            |profile| all(profile).into_iter().map(|schedule| (schedule.name, schedule.profile)).collect::<Vec<_>>();
        let small = of(Profile::Small);
        let full = of(Profile::Full);
        assert!(full.iter().all(|(_, profile)| *profile == Profile::Full));
        let names = |all: &[(String, Profile)]| all.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&small), names(&full));
        let larger = small.iter().filter(|(_, profile)| *profile == Profile::Full).count();
        // Five faults for each of two kinds of node, one damaged store, two rollbacks, seven kills of notifications, seven mail
        // server failures, a killed node while replicas change, and the run without a fault.
        assert_eq!(larger, 10 + 1 + 2 + 7 + 7 + 1 + 1);
    }

    #[test]
    fn every_fault_begins_within_the_load() {
        for event in all(Profile::Small).iter().flat_map(|schedule| &schedule.events) {
            assert!(event.when.accepted < LOAD.orders, "{event}");
        }
    }
}
