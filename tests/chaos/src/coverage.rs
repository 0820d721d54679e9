//! Which fail-points the processes of a suite have passed. A point that is never passed is a gap that nobody strikes.

use std::collections::BTreeSet;

use crate::outcome::{Outcome, Tally};
use crate::schedule::Schedule;

/// The points that every service with a database passes in some random schedules.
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
/// The others, which take a schedule of their own: a letter without a database, an operator, rows past their retention.
const AIMED_AT: [&str; 3] = ["dead.after_insert_before_term", "redrive.after_requeue", "janitor.mid_delete"];

/// Which points the runs of a suite have to pass between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Required {
    /// None: it is a part of a set.
    Nothing,
    /// Those that random schedules come by.
    Anywhere,
    /// All that the runtime has.
    All,
}

impl Required {
    /// Whether it fails a suite that this point was not passed.
    pub(crate) fn includes(self, point: &str) -> bool {
        self == Required::All || (self == Required::Anywhere && ANYWHERE.contains(&point))
    }
}

/// Every point of the runtime.
pub(crate) fn all() -> impl Iterator<Item = &'static str> {
    ANYWHERE.into_iter().chain(AIMED_AT)
}

/// The points that no run has passed.
pub(crate) fn missed(outcomes: &[Outcome]) -> Vec<&'static str> {
    let passed: BTreeSet<&str> =
        outcomes.iter().flat_map(|outcome| outcome.tally.points.iter().map(String::as_str)).collect();
    all().filter(|point| !passed.contains(point)).collect()
}

/// Where an aimed schedule had processes of a service fail, and none did. One is enough: a point is armed in both, since nobody
/// knows which of them gets the work, and again in those that take their place.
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
    fn every_point_of_the_runtime_has_to_be_passed() {
        let source = include_str!("../../../crates/mesh/src/base/failpoints/mod.rs");
        let list = source.split_once("NAMES: [&str;").unwrap().1.split_once("];").unwrap().0;
        let named: BTreeSet<&str> = list.split('"').skip(1).step_by(2).collect();
        assert_eq!(named, all().collect());
    }

    #[test]
    fn one_process_of_a_service_has_to_be_struck_at_each_point() {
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
        // Of a schedule that was drawn, a hit may never come.
        assert!(not_struck(&Schedule { aimed: false, ..aimed }, &one).is_empty());
    }
}
