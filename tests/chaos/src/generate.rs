//! Generates a random schedule from a seed.

use crate::dice::SeededRng;
use crate::schedule::{
    Action, Application, Break, Corruption, Cut, End, Event, Fault, Load, PoisonTarget, Process, Profile, Schedule,
    Service, SmtpFailure, Trigger,
};

/// The range of the number of faults in a run, besides the timed ones.
const FAULTS: (u64, u64) = (3, 7);
/// The range of a run's minimum number of orders.
const ORDERS: (u64, u64) = (60, 120);
/// A shop on a library gets more orders and clients, so that batches form.
const LIBRARY_ORDERS: (u64, u64) = (120, 200);
pub(crate) const LIBRARY_CLIENTS: usize = 48;
/// The points that every service reaches under load, each with the fewest hits that a run produces.
const POINTS: [(&str, u64); 12] = [
    ("api.before_commit", 4),
    ("api.after_commit_before_reply", 4),
    ("relay.after_claim", 20),
    ("relay.after_publish_before_ack", 20),
    ("relay.after_ack_before_mark", 20),
    ("relay.after_mark", 20),
    ("consume.after_receive", 20),
    ("consume.after_inbox_insert", 12),
    ("consume.after_effect_before_outbox", 12),
    ("consume.before_commit", 12),
    ("consume.after_commit_before_ack", 12),
    ("consume.after_ack", 20),
];
/// The largest clock skew, in seconds: more than the longest lease and the deadline of an order.
const HOURS: i64 = 2 * 3_600;
/// The range of delays after which a fault follows the previous one, to hit the recovery from it.
const RECOVERY_MILLIS: (u64, u64) = (50, 2_500);
/// Mixed into the seed for the timed faults. With this value the first three seeds have none, which keeps the smoke tests short,
/// and the first ten have each three times.
const TIMED: u64 = 0x2e57_0000_0000_0000;

/// Generates the schedule of a seed for any of the shops.
pub(crate) fn of(application: Application, seed: u64, profile: Profile) -> Schedule {
    if application == Application::Rust {
        return random(seed, profile);
    }
    let mut dice = SeededRng::new(seed);
    let orders = narrow(dice.between(LIBRARY_ORDERS.0, LIBRARY_ORDERS.1));
    let load = Load { orders, clients: LIBRARY_CLIENTS, per_second: narrow(dice.between(20, 40)) };
    let mut events = events(&mut dice, orders, of_a_library);
    add_timed_faults(&mut events, seed, Profile::Small);
    let name = format!("random {seed} in {}", application.name());
    Schedule { application, aimed: false, ..Schedule::aimed(seed, name, Profile::Small, load, events) }
}

/// Generates the schedule of a seed for the shop in Rust.
pub(crate) fn random(seed: u64, profile: Profile) -> Schedule {
    let mut dice = SeededRng::new(seed);
    let orders = narrow(dice.between(ORDERS.0, ORDERS.1));
    let load = Load {
        orders,
        clients: usize::try_from(dice.between(3, 10)).unwrap_or(3),
        per_second: narrow(dice.between(15, 50)),
    };
    let mut events = events(&mut dice, orders, |dice| fault(dice, profile));
    // A stream that loses events reuses their sequences, and the checker identifies poison messages by sequence.
    let loses = |event: &Event| {
        let what = &event.what;
        matches!(what, Fault::StoreRolledBack { .. } | Fault::NodesRolledBack { .. } | Fault::StreamRecreated)
    };
    if events.iter().any(loses) {
        events.retain(|event| !matches!(event.what, Fault::Poison { .. }));
    }
    add_timed_faults(&mut events, seed, profile);
    Schedule { aimed: false, ..Schedule::aimed(seed, format!("random {seed}"), profile, load, events) }
}

/// Picks the faults of a run, and when each begins.
fn events(dice: &mut SeededRng, orders: u32, fault: impl Fn(&mut SeededRng) -> Fault) -> Vec<Event> {
    let count = dice.between(FAULTS.0, FAULTS.1);
    let mut events = Vec::new();
    let mut before = Trigger::after(0);
    for _ in 0..count {
        let what = fault(dice);
        let when = match what {
            // Arming a fail-point restarts the process, so do it before the load, when a restart loses nothing.
            Fault::FailPoint { .. } => Trigger::after(0),
            // One fault in three hits the recovery from the previous one.
            _ if before.accepted > 0 && dice.between(1, 3) == 1 => {
                let later = dice.between(RECOVERY_MILLIS.0, RECOVERY_MILLIS.1);
                Trigger { then_millis: before.then_millis + later, ..before }
            }
            _ => Trigger::after(narrow(dice.between(1, u64::from(orders) * 3 / 4))),
        };
        if when.accepted > 0 {
            before = when;
        }
        events.push(Event { when, what });
    }
    events
}

/// Adds each timed fault to one schedule in four. They begin just after the last of the other faults has begun: they hold
/// their server for long, and a fault that waited for it could find the load over.
fn add_timed_faults(events: &mut Vec<Event>, seed: u64, profile: Profile) {
    let mut dice = SeededRng::new(seed ^ TIMED);
    let drawn = [(); 3].map(|()| dice.between(1, 4) == 1);
    let faults = [
        Fault::Overload { millis: dice.between(4_000, 8_000) },
        Fault::RowLocked { millis: dice.between(3_000, 8_000) },
        Fault::RoutesLost { leads: dice.between(0, 1) == 1 },
    ];
    let accepted = events.iter().map(|event| event.when.accepted).fold(1, u32::max);
    let latest = events.iter().map(|event| event.when.then_millis).fold(0, u64::max);
    for (what, is_drawn) in faults.into_iter().zip(drawn) {
        if is_drawn && what.needs() <= profile {
            let then_millis = latest + dice.between(RECOVERY_MILLIS.0, RECOVERY_MILLIS.1);
            events.push(Event { when: Trigger { then_millis, ..Trigger::after(accepted) }, what });
        }
    }
}

/// Picks a fault for a shop on a library, which has sidecars and no fail-points.
fn of_a_library(dice: &mut SeededRng) -> Fault {
    let service = dice.pick(&Service::ALL);
    let process = Process::new(service, dice.pick(&[0, 1]));
    // These pauses outlast a batch's lock timeout, its limit for a slow member, and the wait for an acknowledgement.
    let millis = dice.pick(&[500, 3_000, 12_000]);
    match dice.between(1, 16) {
        1..=3 => Fault::Kill { process },
        4 => Fault::KillBoth { service },
        5 => Fault::Terminate { process },
        6..=7 => Fault::Pause { process, millis },
        8..=10 => Fault::SidecarKill { process },
        11..=12 => Fault::SidecarPause { process, millis },
        13 => Fault::BrokerKill { millis: dice.between(0, 3_000) },
        14 => Fault::BrokerRestart,
        15 => Fault::DatabaseCrash { service, millis: dice.between(0, 3_000) },
        _ => Fault::DatabaseRestart { service },
    }
}

fn fault(dice: &mut SeededRng, profile: Profile) -> Fault {
    if profile == Profile::Full && dice.between(1, 5) == 1 {
        return of_the_full_shop(dice);
    }
    let service = dice.pick(&Service::ALL);
    let process = Process::new(service, usize::from(dice.between(0, 1) == 1));
    match dice.between(1, 109) {
        1..=28 => {
            let (point, hits) = dice.pick(&POINTS);
            let hit = narrow(dice.between(1, hits));
            let action = match dice.between(1, 10) {
                1..=7 => Action::Kill,
                8 => Action::Panic,
                _ => Action::Sleep { millis: dice.between(200, 4_000) },
            };
            Fault::FailPoint { process, point: point.to_owned(), hit, action }
        }
        29..=38 => Fault::Kill { process },
        39..=43 => Fault::KillBoth { service },
        44..=47 => Fault::Terminate { process },
        48 => Fault::FilesLimited { process, millis: dice.between(500, 8_000) },
        49 => Fault::MemoryLimited { process, millis: dice.between(500, 8_000) },
        50..=57 => Fault::Pause { process, millis: dice.pick(&[500, 3_000, 12_000]) },
        58..=75 => link(dice, service),
        76..=81 => Fault::BrokerKill { millis: dice.between(0, 5_000) },
        82..=83 => Fault::BrokerRestart,
        84..=86 => Fault::DatabaseCrash { service, millis: dice.between(0, 3_000) },
        87 => Fault::SessionsUsedUp { service, millis: dice.between(500, 5_000) },
        88 => Fault::DatabaseRestart { service },
        89 => Fault::SessionsEnded { service },
        90 => Fault::TransactionOpen { service, millis: dice.between(3_000, 12_000) },
        91 => Fault::OutboxLocked { service, millis: dice.between(500, 5_000) },
        92..=94 => Fault::Duplicates { copies: narrow(dice.between(5, 60)) },
        95 => Fault::RedeliveryStorm { service, millis: dice.between(2_000, 8_000) },
        96..=97 => Fault::Poison {
            heard_by: dice.pick(&[PoisonTarget::PaymentsAndInventory, PoisonTarget::Orders]),
            how: dice.pick(&Corruption::ALL),
        },
        98 => Fault::DurableRecreated { service },
        99 => Fault::StoreRolledBack { millis: dice.between(200, 3_000) },
        100 => Fault::StreamRecreated,
        101..=106 => {
            Fault::Clock { process, seconds: dice.pick(&[-HOURS, -300, 300, HOURS]), millis: dice.between(500, 12_000) }
        }
        107 => Fault::EventsDeleted { events: narrow(dice.between(1, 40)) },
        _ => Fault::WritesFail { millis: dice.between(500, 6_000) },
    }
}

/// Picks a fault that needs the full profile: a NATS cluster, or the notifications service and its mail server.
fn of_the_full_shop(dice: &mut SeededRng) -> Fault {
    let leads = dice.between(0, 1) == 1;
    let cut_off = |how, dice: &mut SeededRng| Fault::NodeIsolated { leads, how, millis: dice.between(1_000, 15_000) };
    match dice.between(1, 17) {
        1..=4 => Fault::NodeKill { leads, millis: dice.between(0, 8_000) },
        5 => cut_off(Cut::BothWays, dice),
        6 => cut_off(Cut::OneWay, dice),
        7 => cut_off(Cut::Flapping, dice),
        8 => Fault::DiskFull { millis: dice.between(500, 6_000) },
        9 => {
            let service = dice.pick(&Service::ALL);
            Fault::DatabaseDiskFull { service, log: leads, millis: dice.between(500, 6_000) }
        }
        10 => Fault::NodeDamaged { millis: dice.between(0, 3_000) },
        11..=12 => Fault::MailerKill { replica: usize::from(leads) },
        13 => Fault::NodesRolledBack { nodes: dice.pick(&[1, 2]), millis: dice.between(200, 3_000) },
        _ => Fault::MailServer { how: dice.pick(&SmtpFailure::ALL), millis: dice.between(500, 8_000) },
    }
}

fn link(dice: &mut SeededRng, service: Service) -> Fault {
    let end = dice.pick(&[End::Database, End::Nats]);
    let how = match dice.between(1, 7) {
        1 => Break::CutAnswers { bytes: dice.between(0, 8_000) },
        2 => Break::CutRequests { bytes: dice.between(0, 8_000) },
        3 => Break::Slow { delay_millis: dice.between(5, 500) },
        4 => Break::Throttled { bytes_per_second: dice.between(2_000, 40_000) },
        5 => Break::HalfOpen,
        6 => Break::Silent,
        _ => Break::Refused,
    };
    Fault::Link { service, end, how, millis: dice.between(500, 6_000) }
}

/// Converts a small number to `u32`.
fn narrow(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet};
    use std::mem::discriminant;

    use super::*;

    #[test]
    fn the_seed_determines_the_schedule() {
        assert_eq!(random(5, Profile::Small), random(5, Profile::Small));
        assert_ne!(random(5, Profile::Small).events, random(6, Profile::Small).events);
    }

    #[test]
    fn every_fault_can_begin_within_its_load() {
        for seed in 0..500 {
            let schedule = random(seed, Profile::Full);
            assert!((1..=10).contains(&schedule.events.len()));
            for event in &schedule.events {
                assert!(event.when.accepted < schedule.load.orders, "{event}");
                let armed = matches!(event.what, Fault::FailPoint { .. });
                assert_eq!(event.when.accepted == 0, armed, "{event}");
            }
        }
    }

    #[test]
    fn a_few_hundred_seeds_cover_every_fault_and_fail_point() {
        let of = |profile| (0..400).flat_map(move |seed| random(seed, profile).events);
        let kinds = |profile| {
            let mut kinds = Vec::new();
            for event in of(profile) {
                if !kinds.contains(&discriminant(&event.what)) {
                    kinds.push(discriminant(&event.what));
                }
            }
            kinds.len()
        };
        // Excludes faults that need an external tool or an otherwise healthy shop. The full profile adds nine.
        assert_eq!((kinds(Profile::Small), kinds(Profile::Full)), (27, 36));
        let events: Vec<Event> = of(Profile::Small).collect();
        let points: BTreeSet<&str> = events
            .iter()
            .filter_map(|event| match &event.what {
                Fault::FailPoint { point, .. } => Some(point.as_str()),
                _ => None,
            })
            .collect();
        assert_eq!(points, POINTS.iter().map(|(point, _)| *point).collect());
    }

    #[test]
    fn ten_seeds_cover_every_fault_of_a_shop_on_a_library() {
        let events = (1..11).flat_map(|seed| of(Application::Python, seed, Profile::Small).events);
        assert_eq!(events.map(|event| discriminant(&event.what)).collect::<HashSet<_>>().len(), 12);
    }

    #[test]
    fn the_first_ten_seeds_have_every_timed_fault_and_the_smoke_tests_have_none() {
        let timed = |seeds: std::ops::Range<u64>| {
            let faults = seeds.flat_map(|seed| random(seed, Profile::Full).events).map(|event| event.what);
            faults.filter(Fault::is_timed).map(|fault| discriminant(&fault)).collect::<HashSet<_>>().len()
        };
        assert_eq!((timed(1..4), timed(1..11)), (0, 3));
    }

    #[test]
    fn some_faults_hit_the_recovery_from_another() {
        let later =
            |seed| random(seed, Profile::Small).events.iter().filter(|event| event.when.then_millis > 0).count();
        assert!((0..100).map(later).sum::<usize>() > 50);
    }
}
