//! The `everything` subcommand: runs all sets, or a selection, as one suite.

use std::ops::Range;

use clap::Args;

use super::seeds;
use crate::coverage::Required;
use crate::driver::Bench;
use crate::outcome::Outcome;
use crate::schedule::Profile;
use crate::sets::{self, Set};
use crate::suite::{self, Plan};

/// Which of the sets to run, and how much of them.
#[derive(Debug, Args)]
pub(super) struct Everything {
    /// Only these sets
    #[arg(long, value_enum, value_name = "SET")]
    only: Vec<Set>,
    /// Run only this many schedules of each set, chosen by the first seed
    #[arg(long, value_name = "N")]
    sample: Option<usize>,
    /// Seeds of the random schedules, as A..B
    #[arg(long, value_parser = seeds, default_value = "1..301")]
    seeds: Range<u64>,
}

impl Everything {
    /// The fail-points that the runs must reach.
    pub(super) fn required(&self) -> Required {
        if self.sample.is_none() && self.has(Set::Sweep) { Required::All } else { Required::Nothing }
    }

    /// Whether to run the mutation tests. They run only on request.
    pub(super) fn has_mutations(&self) -> bool {
        self.only.contains(&Set::Mutations)
    }

    /// Whether to run only the mutation tests.
    pub(super) fn has_only_mutations(&self) -> bool {
        self.has_mutations() && self.only.iter().all(|set| *set == Set::Mutations)
    }

    fn has(&self, set: Set) -> bool {
        self.only.is_empty() || self.only.contains(&set)
    }

    /// Runs the sets in sequence, and prints a summary of each.
    pub(super) async fn run(&self, bench: &Bench, plan: &Plan, profile: Profile) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        for set in Set::ALL.into_iter().filter(|set| self.has(*set)) {
            let schedules = set.schedules(profile, self.seeds.clone());
            let schedules = sets::sample(schedules, self.sample.unwrap_or(usize::MAX), self.seeds.start);
            let versions = set.versions().unwrap_or_else(|| plan.versions.clone());
            let plan = Plan { versions, ..plan.clone() };
            let of_set = suite::run(bench, schedules.into_iter(), &plan).await;
            let failed = of_set.iter().filter(|outcome| !outcome.passed()).count();
            println!("{set:?}: {} runs, {failed} failed\n", of_set.len());
            outcomes.extend(of_set);
        }
        outcomes
    }
}
