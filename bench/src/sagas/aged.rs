//! Compares the sagas of a fresh mesh with those of a mesh on day 400, and its upkeep with that of day 30.
//!
//! An aged mesh has the history of `aged-flows` in its stream and databases before its services start. That takes minutes, so
//! the runs are consecutive phases on one mesh, and the fresh mesh runs half of its phases before them and half after.

use clap::{Parser, value_parser};

use super::Setup;
use super::age::{Age, Upkeep};
use super::kind::Kind;
use super::load::{Pace, Step};
use super::trial::Trial;
use crate::aged_flows::Size;
use crate::aged_flows::history::DAYS;
use crate::orders::Workload;
use crate::report::{Report, Series};

const SYSTEMS: [Kind; 2] = [Kind::Mesh, Kind::TypescriptSteps];
const IN_FLIGHT: usize = 256;

/// The flags of `aged`.
#[derive(Debug, Clone, PartialEq, Parser)]
pub(crate) struct Aged {
    #[command(flatten)]
    size: Size,
    /// Seconds of each measured phase
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    #[command(flatten)]
    setup: Setup,
}

impl Aged {
    pub(crate) async fn measure(&self, report: &mut Report, runs: usize) -> anyhow::Result<()> {
        let Self { size: Size { events }, seconds, setup } = *self;
        super::prepare(&SYSTEMS, !setup.no_build).await?;
        let step = Step { pace: Pace::InFlight(IN_FLIGHT), seconds: seconds.into() };
        let run = async |system: Kind, days: Option<u32>, phases: usize| {
            eprintln!("{} on day {}", system.name(), days.unwrap_or(1));
            let age = days.map(|days| Age { days, events_in_stream: events });
            Trial { age, ..setup.trial(system, Workload::SPREAD, vec![step; phases]) }.run_isolated().await
        };
        let load = format!(
            "{seconds} s with {IN_FLIGHT} in flight; {events} events in the stream and {} resting flows",
            events / 10
        );
        report.section(&format!("Aged sagas: {load}"));
        let mut on_last_day = Upkeep::default();
        for system in SYSTEMS {
            let mut fresh = run(system, None, runs.div_ceil(2)).await?.phases;
            let aged = run(system, Some(DAYS), runs).await?;
            fresh.extend(run(system, None, runs / 2).await?.phases);
            if system == Kind::Mesh {
                on_last_day = aged.upkeep;
            }
            let name = system.name();
            let fresh = Series::of(format!("{name}, fresh, sagas/s"), fresh.iter().map(|phase| phase.throughput));
            let aged = Series::of(format!("{name}, aged, sagas/s"), aged.phases.iter().map(|phase| phase.throughput));
            report.series(&fresh);
            report.series(&aged);
            report.ratio(&format!("{name}, aged / fresh"), &aged, &fresh);
        }
        let on_day_30 = run(Kind::Mesh, Some(30), 0).await?.upkeep;
        for (name, early, late) in [
            ("partitions", on_day_30.partitions, on_last_day.partitions),
            ("rows read beyond those removed", on_day_30.rows_read, on_last_day.rows_read),
        ] {
            report.series(&Series::of(format!("{name}, day 30"), [early as f64]));
            report.series(&Series::of(format!("{name}, day {DAYS}"), [late as f64]));
        }
        Ok(())
    }
}
