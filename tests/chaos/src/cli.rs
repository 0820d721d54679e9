//! The command line of the chaos suite.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use acceptance::shop::Bed;
use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Parser, Subcommand};
use tokio::time::Instant;

use crate::coverage::Required;
use crate::driver::{Bench, Versions};
use crate::generate;
use crate::mutations;
use crate::outcome::Outcome;
use crate::report::{self, Report};
use crate::schedule::{Application, Profile, Schedule};
use crate::sets;
use crate::suite::{self, Plan};
use crate::sweep;

mod everything;

use everything::Everything;

/// The name of the shop's binary, which is in the same directory as this one.
const SHOP: &str = "shop-under-chaos";
/// The name of the shop's binary that is built with mutations.
const BROKEN: &str = "broken-shop";
/// A random suite with at least this many runs of the shop in Rust must reach every fail-point that random schedules can reach.
const WHOLE_RUNS: usize = 100;
/// Exit code when the suite could not run at all.
const HARNESS: u8 = 8;

/// Inject seeded faults into a running shop, then check every guarantee
#[derive(Debug, Parser)]
#[command(name = "cargo xtask chaos", bin_name = "cargo xtask chaos")]
struct Cli {
    #[command(subcommand)]
    subcommand: ChaosCommand,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, Args)]
struct Options {
    /// The smallest shop to start; a schedule that needs the full profile always gets it
    #[arg(long, global = true, value_enum, default_value = "small")]
    profile: Profile,
    /// Whether the services with a database have `mesh.key_order`, as in a new project
    #[arg(long, global = true, default_value_t = true, action = clap::ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    key_order: bool,
    /// Directory for the report and the data of failed runs
    #[arg(long, global = true, default_value = "target/chaos")]
    out: PathBuf,
    /// Look for the smallest list of faults that still fails
    #[arg(long, global = true, default_value_t = true, action = clap::ArgAction::Set)]
    minimise: bool,
    /// Number of shops to run concurrently; each needs about one core
    #[arg(long, global = true, default_value = "1", value_name = "N")]
    jobs: NonZeroUsize,
    /// nats-server version, such as "2.14.6"; repeat to run everything on each
    #[arg(long, global = true, value_name = "VERSION")]
    nats: Vec<String>,
    /// PostgreSQL major version, such as 15; repeat to run everything on each
    #[arg(long, global = true, value_name = "MAJOR")]
    postgres: Vec<u32>,
}

#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Run every set that a release must pass, with one report and one exit code
    Everything(Everything),
    /// Inject each fault once, and run once with "no fault"; fails if a fail-point was never reached
    Sweep {
        /// Only schedules whose name contains this text; may be repeated
        #[arg(long)]
        only: Vec<String>,
    },
    /// Run the random schedules of a range of seeds
    Random {
        /// Range of seeds as A..B, excluding B
        #[arg(long, value_parser = seeds)]
        seeds: std::ops::Range<u64>,
        /// The shop that runs each seed; may be repeated
        #[arg(long, value_enum, default_values_t = Application::ALL)]
        application: Vec<Application>,
    },
    /// Repeat one schedule, to measure how often it fails
    Rerun {
        /// The schedule's seed
        #[arg(long, required_unless_present = "schedule")]
        seed: Option<u64>,
        /// The shop that runs the seed
        #[arg(long, value_enum, default_value = "rust", conflicts_with = "schedule")]
        application: Application,
        /// The schedule's file, as saved by a failed run
        #[arg(long, conflicts_with = "seed")]
        schedule: Option<PathBuf>,
        /// Number of runs
        #[arg(long, default_value_t = 10)]
        times: usize,
    },
    /// Mutation test: break each guarantee on purpose, and check that the suite catches it within thirty runs
    Mutations {
        /// Only the mutation with this name
        #[arg(long)]
        only: Option<String>,
    },
    /// Run random schedules for a given time, and print the first seed
    Sample {
        /// How long to keep starting new runs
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
            // If the terminal is gone, there is nowhere to report that.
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
        let (has_mutations, only, nothing_else) = match &self.subcommand {
            ChaosCommand::Mutations { only } => (true, only.as_deref(), true),
            ChaosCommand::Everything(chosen) => (chosen.has_mutations(), None, chosen.has_only_mutations()),
            _ => (false, None, false),
        };
        let mut caught = 0;
        if has_mutations {
            let options = &self.options;
            let tested = mutations::test(&options.bench(BROKEN)?, only, options.profile, options.jobs.get()).await;
            // The other sets are still worth running.
            caught = tested.unwrap_or_else(|error| {
                eprintln!("error: {error:#}");
                HARNESS
            });
        }
        if nothing_else {
            return Ok(caught);
        }
        let bench = self.options.bench(SHOP)?;
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let options = &self.options;
        let plan =
            Plan { minimise: options.minimise, until: None, jobs: options.jobs.get(), versions: options.versions() };
        let profile = options.profile;
        let (outcomes, required) = match self.subcommand {
            ChaosCommand::Sweep { only } => {
                let schedules = sweep::all(profile).into_iter();
                let chosen = schedules.filter(|run| only.is_empty() || only.iter().any(|only| run.name.contains(only)));
                (
                    suite::run(&bench, chosen, &plan).await,
                    if only.is_empty() { Required::All } else { Required::Nothing },
                )
            }
            ChaosCommand::Everything(chosen) => (chosen.run(&bench, &plan, profile).await, chosen.required()),
            ChaosCommand::Random { seeds, application } => {
                let of_seed = |seed| application.iter().map(move |shop| generate::of(*shop, seed, profile));
                let outcomes = suite::run(&bench, seeds.flat_map(of_seed), &plan).await;
                let required = required_of_random(&outcomes);
                (outcomes, required)
            }
            ChaosCommand::Rerun { seed, application, schedule, times } => {
                let schedule = load_schedule(application, seed, schedule, profile)?;
                let plan = Plan { minimise: false, ..plan };
                let outcomes = suite::run(&bench, std::iter::repeat_n(schedule, times), &plan).await;
                println!("{}", report::rate(&outcomes));
                (outcomes, Required::Nothing)
            }
            // Unreachable: this subcommand has returned above.
            ChaosCommand::Mutations { .. } => return Ok(HARNESS),
            ChaosCommand::Sample { minutes, seed } => {
                let until = Instant::now() + Duration::from_secs(minutes * 60);
                let plan = Plan { until: Some(until), ..plan };
                println!("seeds from {seed}");
                let schedules = (seed..).map(|seed| generate::random(seed, profile));
                (suite::run(&bench, schedules, &plan).await, Required::Nothing)
            }
        };
        let code = self.options.write_report(command, &outcomes, required)?;
        Ok(if code == 0 { caught } else { code })
    }
}

impl Options {
    /// Finds the shop's binary, which Cargo builds into the same directory as this one.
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
            // Leaked, because `Bed` needs static strings and lives as long as the process.
            Ok(Box::leak(text.into_boxed_str()))
        };
        let bed = Bed { program: text(shop)?, directory: text(directory)? };
        Ok(Bench {
            bed,
            projects: Arc::default(),
            environment: Vec::new(),
            versions: Versions::default(),
            key_order: self.key_order,
            sabotage: None,
        })
    }

    /// Every combination of the chosen nats-server and PostgreSQL versions.
    fn versions(&self) -> Vec<Versions> {
        fn or_any<T: Clone>(chosen: &[T]) -> Vec<Option<T>> {
            if chosen.is_empty() { vec![None] } else { chosen.iter().cloned().map(Some).collect() }
        }
        let postgres = or_any(&self.postgres);
        let with =
            |nats: Option<String>| postgres.iter().map(move |major| Versions { nats: nats.clone(), postgres: *major });
        or_any(&self.nats).into_iter().flat_map(with).collect()
    }

    fn write_report(&self, command: String, outcomes: &[Outcome], required: Required) -> Result<u8> {
        let report = Report::of(command, outcomes, required);
        report.write(&self.out)?;
        println!("{}\nthe report is in {}", report.summary(), self.out.display());
        Ok(report.exit_code)
    }
}

/// The fail-points that random runs must have reached.
fn required_of_random(outcomes: &[Outcome]) -> Required {
    let in_rust = outcomes.iter().filter(|outcome| outcome.schedule.application == Application::Rust);
    if in_rust.count() >= WHOLE_RUNS { Required::Anywhere } else { Required::Nothing }
}

fn load_schedule(
    application: Application,
    seed: Option<u64>,
    file: Option<PathBuf>,
    profile: Profile,
) -> Result<Schedule> {
    if let Some(file) = file {
        let text = std::fs::read(&file).with_context(|| format!("read {}", file.display()))?;
        return serde_json::from_slice(&text).with_context(|| format!("{} is not a schedule", file.display()));
    }
    let seed = seed.context("a seed or a file")?;
    Ok(if application == Application::Rust {
        sets::of_seed(seed, profile)
    } else {
        generate::of(application, seed, profile)
    })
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
    fn the_command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_nats_server_runs_with_every_postgresql() {
        let versions = |arguments: &str| {
            let cli = Cli::try_parse_from(format!("chaos sweep {arguments}").split_whitespace()).unwrap();
            cli.options.versions().into_iter().map(|versions| (versions.nats, versions.postgres)).collect::<Vec<_>>()
        };
        assert_eq!(versions(""), [(None, None)]);
        let old = Some("2.14.6".to_owned());
        let new = Some("2.15.1".to_owned());
        let all = [(old.clone(), Some(15)), (old, Some(18)), (new.clone(), Some(15)), (new, Some(18))];
        assert_eq!(versions("--nats 2.14.6 --nats 2.15.1 --postgres 15 --postgres 18"), all);
    }

    #[test]
    fn everything_runs_mutation_tests_only_on_request() {
        let mutations = |arguments: &str| {
            let cli = Cli::try_parse_from(format!("chaos everything {arguments}").split_whitespace()).unwrap();
            let ChaosCommand::Everything(chosen) = cli.subcommand else { panic!("{arguments}") };
            (chosen.has_mutations(), chosen.has_only_mutations())
        };
        assert_eq!(mutations(""), (false, false));
        assert_eq!(mutations("--only mutations"), (true, true));
        assert_eq!(mutations("--only pairs --only mutations"), (true, false));
    }

    #[test]
    fn seeds_are_a_range_that_is_not_empty() {
        assert_eq!(seeds("3..13"), Ok(3..13));
        for wrong in ["", "3", "3..3", "5..3", "a..b"] {
            assert!(seeds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_sweep_schedule_is_found_by_its_seed() {
        let first = sweep::all(Profile::Small).swap_remove(0);
        assert_eq!(load_schedule(Application::Rust, Some(first.seed), None, Profile::Small).unwrap(), first);
    }
}
