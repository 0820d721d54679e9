//! The sets of schedules that a release must pass, one for each kind of failure.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::dice::SeededRng;
use crate::driver::Versions;
use crate::generate;
use crate::schedule::{Application, Profile, Schedule};
use crate::sweep::{self, Lists};

mod pairs;
mod poison;
mod servers;
mod sidecars;
mod stalls;

/// The first seed of the sets, far from hand-picked seeds, and the distance between the seeds of two sets.
const SEEDS: u64 = 1 << 42;
const SEEDS_OF_ONE: u64 = 1 << 20;
/// Random schedules for every combination of servers.
const SEEDS_PER_VERSION: Range<u64> = 1..11;
/// The oldest and the newest supported version of each server.
const NATS: [&str; 2] = ["2.14.6", "2.15.1"];
const POSTGRES: [u32; 2] = [15, 18];

/// A set of schedules.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Set {
    /// Every single fault
    Sweep,
    /// Two faults, the second in the recovery from the first
    Pairs,
    /// The broker loses events or durable consumers
    Losses,
    /// Clock skew
    Clocks,
    /// Disks that are slow, full or broken
    Disks,
    /// Random schedules on every supported nats-server with every supported PostgreSQL
    Versions,
    /// Random schedules in the full profile
    Random,
    /// Unreadable messages, and events that crash or hang their handler
    Poison,
    /// A process pauses or loses its connections at a fail-point
    Stalls,
    /// The sidecar of a program in TypeScript is killed or paused
    Sidecars,
    /// Mutation tests: builds that each break one guarantee must be caught; runs only on request
    Mutations,
}

impl Set {
    /// The sets that a correct build must pass: all but the mutation tests.
    pub(crate) const ALL: [Set; 10] = [
        Set::Sweep,
        Set::Pairs,
        Set::Losses,
        Set::Clocks,
        Set::Disks,
        Set::Versions,
        Set::Random,
        Set::Poison,
        Set::Stalls,
        Set::Sidecars,
    ];

    /// The set's schedules, in `profile` or in a larger one if they need it. `seeds` selects the schedules of the random set.
    pub(crate) fn schedules(self, profile: Profile, seeds: Range<u64>) -> Vec<Schedule> {
        let lists = match self {
            Set::Sweep => return sweep::all(profile),
            // Each mutation has its own schedules.
            Set::Mutations => return Vec::new(),
            Set::Versions => return SEEDS_PER_VERSION.map(|seed| generate::random(seed, profile)).collect(),
            Set::Random => return seeds.map(|seed| generate::random(seed, profile.max(Profile::Full))).collect(),
            Set::Pairs => pairs::all(),
            Set::Losses => servers::losses(profile),
            Set::Clocks => servers::clocks(),
            Set::Disks => servers::disks(),
            Set::Poison => poison::all(),
            Set::Stalls => stalls::all(),
            Set::Sidecars => sidecars::all(),
        };
        sweep::numbered(SEEDS + self as u64 * SEEDS_OF_ONE, profile, lists)
            .into_iter()
            .map(|one| self.fitted(one))
            .collect()
    }

    /// Applies the settings in which this set differs from the sweep.
    fn fitted(self, schedule: Schedule) -> Schedule {
        match self {
            Set::Stalls => Schedule { load: stalls::LOAD, ..schedule },
            Set::Sidecars => Schedule {
                application: Application::TypeScript,
                profile: Profile::Small,
                load: sidecars::LOAD,
                ..schedule
            },
            Set::Clocks => Schedule { machine_clocks: true, ..schedule },
            // A server that acknowledges before it flushes is the kind that loses acknowledged messages.
            Set::Losses if schedule.seed % 2 == 1 => {
                Schedule { name: format!("{}, default sync", schedule.name), default_sync: true, ..schedule }
            }
            _ => schedule,
        }
    }

    /// The server versions that the set requires, or `None` if the caller chooses.
    pub(crate) fn versions(self) -> Option<Vec<Versions>> {
        let with = |nats: &str| POSTGRES.map(|major| Versions { nats: Some(nats.to_owned()), postgres: Some(major) });
        (self == Set::Versions).then(|| NATS.into_iter().flat_map(with).collect())
    }
}

/// The schedule with this seed in any set, or else the seed's random schedule.
pub(crate) fn of_seed(seed: u64, profile: Profile) -> Schedule {
    let sets = Set::ALL.into_iter().flat_map(|set| set.schedules(profile, 0..0));
    sets.into_iter().find(|schedule| schedule.seed == seed).unwrap_or_else(|| generate::random(seed, profile))
}

/// Takes a stratified sample: splits the list into `count` parts, and picks one item of each by the seed.
pub(crate) fn sample<T>(list: Vec<T>, count: usize, seed: u64) -> Vec<T> {
    let all = list.len() as u64;
    let count = count.min(list.len()) as u64;
    let mut dice = SeededRng::new(seed);
    let chosen: BTreeSet<u64> =
        (0..count).map(|part| dice.between(part * all / count, (part + 1) * all / count - 1)).collect();
    (0..).zip(list).filter(|(index, _)| chosen.contains(index)).map(|(_, one)| one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(profile: Profile) -> impl Iterator<Item = Schedule> {
        Set::ALL.into_iter().filter(|set| *set != Set::Versions).flat_map(move |set| set.schedules(profile, 1..301))
    }

    #[test]
    fn the_sets_have_the_expected_sizes() {
        let size = |set: Set| set.schedules(Profile::Small, 1..301).len() * set.versions().map_or(1, |all| all.len());
        assert_eq!(
            Set::ALL[1..].iter().map(|set| size(*set)).collect::<Vec<_>>(),
            [120, 30, 20, 15, 40, 300, 32, 72, 2]
        );
    }

    #[test]
    fn seeds_and_names_are_unique() {
        for profile in [Profile::Small, Profile::Full] {
            let seeds: BTreeSet<u64> = all(profile).map(|schedule| schedule.seed).collect();
            let names: BTreeSet<String> = all(profile).map(|schedule| schedule.name).collect();
            assert_eq!((seeds.len(), names.len()), (all(profile).count(), all(profile).count()));
        }
    }

    #[test]
    fn every_trigger_is_reachable() {
        for schedule in all(Profile::Full) {
            for event in &schedule.events {
                assert!(
                    event.when.accepted < schedule.load.orders && event.when.healed < schedule.events.len(),
                    "{event}"
                );
            }
        }
    }

    #[test]
    fn a_schedule_is_found_again_by_its_seed() {
        for schedule in all(Profile::Small).filter(|schedule| schedule.profile == Profile::Small).step_by(17) {
            assert_eq!(of_seed(schedule.seed, Profile::Small), schedule);
        }
    }

    #[test]
    fn a_sample_takes_one_item_from_each_part() {
        for seed in 0..50 {
            let [first, second] = sample((0..10).collect(), 2, seed)[..] else { panic!("two were asked for") };
            assert!(first < 5 && (5..10).contains(&second), "{first} {second}");
        }
        assert_eq!(sample((0..3).collect(), 7, 1), [0, 1, 2]);
        assert!(sample(Vec::<u8>::new(), 2, 1).is_empty());
    }
}
