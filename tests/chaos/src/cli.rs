//! The command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use acceptance::shop::Bed;
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Parser, Subcommand};
use tokio::time::Instant;

use crate::coverage::Required;
use crate::driver::{Bench, Versions};
use crate::generate;
use crate::outcome::Outcome;
use crate::report::{self, Report};
use crate::schedule::{Profile, Schedule};
use crate::sets;
use crate::suite::{self, Plan};
use crate::sweep;
use crate::teeth;

mod everything;

use everything::Everything;

/// The program of the shop, beside this one.
const SHOP: &str = "shop-under-chaos";
/// The same in a build that breaks promises.
const BROKEN: &str = "broken-shop";
/// From so many runs on, a random suite has to pass every fail-point that it can.
const WHOLE_RUNS: usize = 100;
/// Exit code when the suite could not run at all.
const HARNESS: u8 = 8;

/// Break the running shop by seeded schedules and hold it to every promise afterwards
#[derive(Debug, Parser)]
#[command(name = "cargo xtask chaos", bin_name = "cargo xtask chaos")]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    place: Place,
}

#[derive(Debug, Args)]
struct Place {
    /// How much of a shop to start at least; what needs the larger one gets it
    #[arg(long, global = true, value_enum, default_value = "small")]
    profile: Profile,
    /// Where to write the report and what failed runs leave behind
    #[arg(long, global = true, default_value = "target/chaos")]
    out: PathBuf,
    /// Look for the smallest list of faults that still fails
    #[arg(long, global = true, default_value_t = true, action = clap::ArgAction::Set)]
    minimise: bool,
    /// Run so many shops at the same time: they mostly wait
    #[arg(long, global = true, default_value = "1", value_name = "N")]
    jobs: NonZeroUsize,
    /// Run nats-server of this version, "2.14.6" for instance; of several, everything on each
    #[arg(long, global = true, value_name = "VERSION")]
    nats: Vec<String>,
    /// Run PostgreSQL of this major version, 15 for instance; of several, everything on each
    #[arg(long, global = true, value_name = "MAJOR")]
    postgres: Vec<u32>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Every set that a release is held to, one after the other, with one report and one exit code
    Everything(Everything),
    /// Every single fault once; fails when a fail-point was never passed
    Sweep {
        /// Only the schedules whose name contains this, or one of these
        #[arg(long)]
        only: Vec<String>,
    },
    /// The schedules of a range of seeds
    Random {
        /// First seed and the one after the last, as A..B
        #[arg(long, value_parser = seeds)]
        seeds: std::ops::Range<u64>,
    },
    /// One schedule again and again, to see how often it fails
    Rerun {
        /// Its seed
        #[arg(long, required_unless_present = "schedule")]
        seed: Option<u64>,
        /// Or its file, as a failed run leaves it
        #[arg(long, conflicts_with = "seed")]
        schedule: Option<PathBuf>,
        /// How often
        #[arg(long, default_value_t = 10)]
        times: usize,
    },
    /// Break promises on purpose, one after the other, and see each caught within thirty runs
    Teeth {
        /// Only the promise of this name
        #[arg(long)]
        only: Option<String>,
    },
    /// Random schedules for as long as given, from a seed that is printed
    Sample {
        /// For how long runs are begun
        #[arg(long)]
        minutes: u64,
        /// The first seed
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(refusal) => {
            // Nothing can be done about a terminal that is gone.
            let _ = refusal.print();
            return ExitCode::from(u8::from(refusal.use_stderr()) * 2);
        }
    };
    let runtime = tokio::runtime::Runtime::new().context("start a runtime");
    match runtime.and_then(|runtime| runtime.block_on(cli.run())) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(HARNESS)
        }
    }
}

impl Cli {
    async fn run(self) -> Result<u8> {
        let (has_teeth, only, nothing_else) = match &self.verb {
            Verb::Teeth { only } => (true, only.as_deref(), true),
            Verb::Everything(chosen) => (chosen.has_teeth(), None, chosen.has_only_teeth()),
            _ => (false, None, false),
        };
        let mut caught = 0;
        if has_teeth {
            let place = &self.place;
            let tested = teeth::test(&place.bench(BROKEN)?, only, place.profile, place.jobs.get()).await;
            // The other sets are worth running all the same.
            caught = tested.unwrap_or_else(|error| {
                eprintln!("error: {error:#}");
                HARNESS
            });
        }
        if nothing_else {
            return Ok(caught);
        }
        let bench = self.place.bench(SHOP)?;
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let place = &self.place;
        let plan = Plan { minimise: place.minimise, until: None, jobs: place.jobs.get(), versions: place.versions() };
        let profile = self.place.profile;
        let (outcomes, required) = match self.verb {
            Verb::Sweep { only } => {
                let schedules = sweep::all(profile).into_iter();
                let chosen = schedules.filter(|run| only.is_empty() || only.iter().any(|only| run.name.contains(only)));
                (
                    suite::run(&bench, chosen, &plan).await,
                    if only.is_empty() { Required::All } else { Required::Nothing },
                )
            }
            Verb::Everything(chosen) => (chosen.run(&bench, &plan, profile).await, chosen.required()),
            Verb::Random { seeds } => {
                let outcomes = suite::run(&bench, seeds.map(|seed| generate::random(seed, profile)), &plan).await;
                let required = if outcomes.len() >= WHOLE_RUNS { Required::Anywhere } else { Required::Nothing };
                (outcomes, required)
            }
            Verb::Rerun { seed, schedule, times } => {
                let schedule = again(seed, schedule, profile)?;
                let plan = Plan { minimise: false, ..plan };
                let outcomes = suite::run(&bench, std::iter::repeat_n(schedule, times), &plan).await;
                println!("{}", report::rate(&outcomes));
                (outcomes, Required::Nothing)
            }
            // Has returned already.
            Verb::Teeth { .. } => return Ok(HARNESS),
            Verb::Sample { minutes, seed } => {
                let until = Instant::now() + Duration::from_secs(minutes * 60);
                let plan = Plan { until: Some(until), ..plan };
                println!("seeds from {seed}");
                (
                    suite::run(&bench, (seed..).map(|seed| generate::random(seed, profile)), &plan).await,
                    Required::Nothing,
                )
            }
        };
        let code = self.place.told(command, &outcomes, required)?;
        Ok(if code == 0 { caught } else { code })
    }
}

impl Place {
    /// Where the shop's program is: beside this one, as Cargo builds them.
    fn bench(&self, program: &str) -> Result<Bench> {
        let own = std::env::current_exe().context("find this program's own file")?;
        let shop = own.with_file_name(program);
        ensure!(
            shop.is_file(),
            "{} is missing: `cargo build -p chaos --bins --features broken` makes it",
            shop.display()
        );
        std::fs::create_dir_all(&self.out).with_context(|| format!("make {}", self.out.display()))?;
        let directory = std::path::absolute(&self.out)?;
        let text = |path: PathBuf| -> Result<&'static str> {
            let text = path.into_os_string().into_string().map_err(|path| anyhow!("{path:?} is not UTF-8"))?;
            // Once per process: a bed lives as long as its program.
            Ok(Box::leak(text.into_boxed_str()))
        };
        let bed = Bed { program: text(shop)?, directory: text(directory)? };
        Ok(Bench { bed, environment: Vec::new(), versions: Versions::default(), sabotage: None })
    }

    /// Every chosen nats-server with every chosen PostgreSQL.
    fn versions(&self) -> Vec<Versions> {
        fn or_any<T: Clone>(chosen: &[T]) -> Vec<Option<T>> {
            if chosen.is_empty() { vec![None] } else { chosen.iter().cloned().map(Some).collect() }
        }
        let postgres = or_any(&self.postgres);
        let with =
            |nats: Option<String>| postgres.iter().map(move |major| Versions { nats: nats.clone(), postgres: *major });
        or_any(&self.nats).into_iter().flat_map(with).collect()
    }

    fn told(&self, command: String, outcomes: &[Outcome], required: Required) -> Result<u8> {
        let report = Report::of(command, outcomes, required);
        report.write(&self.out)?;
        println!("{}\nthe report is in {}", report.summary(), self.out.display());
        Ok(report.exit_code)
    }
}

fn again(seed: Option<u64>, file: Option<PathBuf>, profile: Profile) -> Result<Schedule> {
    if let Some(file) = file {
        let text = std::fs::read(&file).with_context(|| format!("read {}", file.display()))?;
        return serde_json::from_slice(&text).with_context(|| format!("{} is no schedule", file.display()));
    }
    Ok(sets::of_seed(seed.context("a seed or a file")?, profile))
}

fn seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let range = text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range.filter(|range| range.start < range.end).ok_or_else(|| "expected A..B with A below B".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_coherent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_nats_server_runs_with_every_postgresql() {
        let versions = |arguments: &str| {
            let cli = Cli::try_parse_from(format!("chaos sweep {arguments}").split_whitespace()).unwrap();
            cli.place.versions().into_iter().map(|versions| (versions.nats, versions.postgres)).collect::<Vec<_>>()
        };
        assert_eq!(versions(""), [(None, None)]);
        let (old, new) = (Some("2.14.6".to_owned()), Some("2.15.1".to_owned()));
        let all = [(old.clone(), Some(15)), (old, Some(18)), (new.clone(), Some(15)), (new, Some(18))];
        assert_eq!(versions("--nats 2.14.6 --nats 2.15.1 --postgres 15 --postgres 18"), all);
    }

    #[test]
    fn broken_builds_are_caught_by_everything_when_somebody_asks_for_it() {
        let teeth = |arguments: &str| {
            let cli = Cli::try_parse_from(format!("chaos everything {arguments}").split_whitespace()).unwrap();
            let Verb::Everything(chosen) = cli.verb else { panic!("{arguments}") };
            (chosen.has_teeth(), chosen.has_only_teeth())
        };
        assert_eq!(teeth(""), (false, false));
        assert_eq!(teeth("--only teeth"), (true, true));
        assert_eq!(teeth("--only pairs --only teeth"), (true, false));
    }

    #[test]
    fn seeds_are_a_range_that_is_not_empty() {
        assert_eq!(seeds("3..13"), Ok(3..13));
        for wrong in ["", "3", "3..3", "5..3", "a..b"] {
            assert!(seeds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_seed_of_the_sweep_is_found_again() {
        let first = sweep::all(Profile::Small).swap_remove(0);
        assert_eq!(again(Some(first.seed), None, Profile::Small).unwrap(), first);
    }
}
