//! `retire`: removes a service, an event or a version that nothing deployed depends on.

mod deployed;
mod event;
mod service;

use std::collections::BTreeSet;
use std::fmt;

use clap::{Args, Subcommand};
use cli_base::confirm::confirm;
use cli_base::outcome::Outcome;
use cli_base::output::{Escaped, Format, say};
use client::selection::Selection;
use serde::Serialize;

use deployed::Deployed;

/// The arguments of `retire`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Retire {
    #[command(subcommand)]
    verb: Verb,
    /// Show what would be done, and change nothing; exits 1 if it would be refused
    #[arg(long, global = true)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short, global = true)]
    yes: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum Verb {
    /// Delete the consumer, the buckets and the declarations of a service that is gone for good
    ///
    /// It is refused while a replica runs, another service subscribes to its events, or a flow needs it. Its events stay in the
    /// stream, and their personal fields stay masked. Its database is yours to drop: `erase` no longer reaches it. Remove its
    /// files with `meshctl sync --remove`, or the next `streams apply` declares it again, and its keys with `meshctl secrets
    /// revoke`.
    Service {
        /// The service; name several if they consume each other's events
        #[arg(value_name = "SERVICE", required = true)]
        names: Vec<String>,
    },
    /// Remove an event, or one major version, from the catalogue of the project and of the mesh
    ///
    /// First delete the code that publishes it, and run `meshctl sync`. It is refused while a deployed subscriber depends on it.
    /// The released schemas stay, and retired.json lists the event. If the deployed build still publishes it, only the project's
    /// files change, and the next deployment removes it from the mesh.
    Event {
        /// <domain>.<event>, or <domain>.<event>.v<major>
        #[arg(value_name = "EVENT")]
        name: event::Name,
    },
}

/// The preview of a retirement, and its result.
#[derive(Debug, Default, Serialize)]
struct Report {
    name: String,
    retired: bool,
    steps: Vec<String>,
    /// The reasons for a refusal.
    obstacles: BTreeSet<String>,
    /// The consumers that do not declare their subscribers, and so may depend on it.
    unchecked: Vec<String>,
}

impl Retire {
    pub(crate) async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let mesh = Deployed::read(selection).await?;
        let report = match &self.verb {
            Verb::Service { names } => {
                let (retirement, preview) = service::Retirement::plan(&mesh, names.iter().cloned().collect()).await?;
                self.carry_out(&mesh, preview, retirement.run(&mesh)).await?
            }
            Verb::Event { name } => {
                let (retirement, preview) = event::Retirement::plan(&mesh, name, selection.project()?).await?;
                self.carry_out(&mesh, preview, retirement.run(&mesh)).await?
            }
        };
        format.print(&report)?;
        Ok(Outcome::from_answer(report.retired || self.dry_run && report.obstacles.is_empty()))
    }

    /// Does the work, unless it is refused, only previewed, or not confirmed.
    async fn carry_out(
        &self,
        mesh: &Deployed,
        preview: Report,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<Report> {
        if self.dry_run || !preview.obstacles.is_empty() {
            return Ok(preview);
        }
        if !self.yes {
            say(&preview);
        }
        let retired = confirm(&mesh.broker.mesh, &format!("retire {}", preview.name), 1, self.yes)?;
        if retired {
            work.await?;
        }
        Ok(Report { retired, ..preview })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "retire {}:", self.name)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "  {}", Escaped(step)))?;
        if !self.unchecked.is_empty() {
            writeln!(f, "unchecked, because their subscribers are not declared: {}", self.unchecked.join(", "))?;
        }
        self.obstacles.iter().try_for_each(|obstacle| writeln!(f, "REFUSED: {}", Escaped(obstacle)))?;
        f.write_str(if self.retired { "done" } else { "nothing was changed" })
    }
}
