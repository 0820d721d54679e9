//! Tracks which fail-points a suite's processes have reached. A point that is never reached is never tested.

use std::collections::BTreeSet;

use crate::outcome::{Outcome, Tally};
use crate::schedule::Schedule;

/// The points that random schedules reach in every service with a database.
pub(crate) const ANYWHERE: [&str; 15] = [
    "api.before_commit",
    "api.after_commit_before_reply",
    "relay.after_claim",
    "relay.after_publish_before_ack",
    "relay.after_ack_before_mark",
    "relay.mid_batch",
    "relay.after_mark",
    "reconcile.before_republish",
    "consume.after_receive",
    "consume.after_inbox_insert",
    "consume.after_effect_before_outbox",
    "consume.before_commit",
    "consume.after_commit_before_ack",
    "consume.after_ack",
    "shutdown.drain",
];
/// The points that need a dedicated schedule: a dead letter without a database, a redrive, and expired rows.
const AIMED_AT: [&str; 3] = ["dead.after_insert_before_term", "redrive.after_requeue", "janitor.mid_delete"];

/// The points that a suite's runs must reach between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Required {
    /// None, because only part of a set runs.
    Nothing,
    /// The points that random schedules reach.
    Anywhere,
    /// Every point of the runtime.
    All,
}

impl Required {
    /// Whether the suite fails if this point was not reached.
    pub(crate) fn includes(self, point: &str) -> bool {
        self == Required::All || (self == Required::Anywhere && ANYWHERE.contains(&point))
    }
}

/// Every point of the runtime.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    ANYWHERE.into_iter().chain(AIMED_AT)
}

/// The points that no run has reached.
pub(crate) fn missed(outcomes: &[Outcome]) -> Vec<&'static str> {
    let passed: BTreeSet<&str> =
        outcomes.iter().flat_map(|outcome| outcome.tally.points.iter().map(String::as_str)).collect();
    all().filter(|point| !passed.contains(point)).collect()
}

/// The armed points of a targeted schedule that fired in no process of their service. One process is enough: a point is armed
/// in both replicas and in their successors, because either may get the work.
pub(crate) fn not_struck(schedule: &Schedule, tally: &Tally) -> Vec<String> {
    let armed = schedule.events.iter().filter_map(|event| event.what.armed());
    let armed = armed.map(|(service, point)| (service.to_owned(), point.to_owned()));
    let missed: BTreeSet<_> = armed.filter(|point| schedule.aimed && !tally.struck.contains(point)).collect();
    missed.into_iter().map(|(service, point)| format!("{service} at {point}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::{Action, Process, Profile, Service};
    use crate::sweep;

    #[test]
    fn the_list_matches_the_fail_points_of_the_runtime() {
        let source = include_str!("../../../crates/mesh/src/base/failpoints/mod.rs");
        let list = source.split_once("NAMES: [&str;").unwrap().1.split_once("];").unwrap().0;
        let named: BTreeSet<&str> = list.split('"').skip(1).step_by(2).collect();
        assert_eq!(named, all().collect());
    }

    #[test]
    fn each_armed_point_must_fire_in_one_process_of_its_service() {
        let events = |service, points: [&str; 2]| {
            let armed = |replica, point| sweep::armed(Process::new(service, replica), point, 1, Action::Kill);
            [0, 1].into_iter().flat_map(|replica| points.map(|point| armed(replica, point))).collect::<Vec<_>>()
        };
        let points = ["relay.after_claim", "consume.after_ack"];
        let lists = vec![("both".to_owned(), events(Service::Payments, points))];
        let aimed = sweep::numbered(1, Profile::Small, lists).swap_remove(0);
        let struck = |places: &[(&str, &str)]| {
            let places = places.iter().map(|(service, point)| ((*service).to_owned(), (*point).to_owned()));
            Tally { struck: places.collect(), ..Tally::default() }
        };
        let one = struck(&[("payments", points[0]), ("orders", points[1])]);
        assert_eq!(not_struck(&aimed, &one), ["payments at consume.after_ack"]);
        assert!(not_struck(&aimed, &struck(&points.map(|point| ("payments", point)))).is_empty());
        // In a random schedule, an armed hit may never come.
        assert!(not_struck(&Schedule { aimed: false, ..aimed }, &one).is_empty());
    }
}
