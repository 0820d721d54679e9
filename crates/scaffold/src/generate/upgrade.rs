//! `upgrade`: brings a project of an earlier release up to date.
//!
//! Each [`UpgradeStep`] makes a [`Draft`] on top of the steps that were accepted before it, and nothing is written before the last
//! answer. The steps judge a project by its files alone, so it keeps no record of its upgrades.
//!
//! When you change a template, a test that compares upgraded projects with new ones fails. Then copy the template's released
//! text to `templates/released/VERSION/`. A setting needs no step, because an absent one means what a new project has.

mod copy;
mod crates;
mod draft;
mod files;
mod merge;
mod package_files;
mod packages;
mod requirement;
mod step;

use std::fmt;
use std::io::{self, IsTerminal};
use std::path::Path;

use anyhow::Context;
use clap::Args;
use cli_base::confirm::confirm;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::selection::Selection;
use include_dir::{Dir, include_dir};
use project::Project;
use semver::Version;
use serde::Serialize;

use crate::library_version::CURRENT;
use crate::sync::plan::Plan;
use crate::sync::{self, SyncFiles};
use draft::{Draft, Task};
use step::UpgradeStep;

/// For each release, the templates that have changed since.
static RELEASED: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/templates/released");

/// The arguments of `upgrade`.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("upgrade/help.txt"))]
pub struct Upgrade {
    /// Show every step, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Accept every step without asking
    #[arg(long)]
    yes: bool,
    /// Leave out these steps, separated by commas
    #[arg(long, value_enum, value_name = "STEP", value_delimiter = ',')]
    skip: Vec<UpgradeStep>,
    /// Sagamesh's libraries, as for `init` [default: what this program was installed from]
    #[arg(long, value_name = "PATH_OR_GIT_URL")]
    mesh: Option<String>,
    /// Install and build nothing; run `meshctl sync` later
    #[arg(long)]
    no_sync: bool,
}

/// A step that has something to change.
#[derive(Serialize)]
struct Proposal {
    step: UpgradeStep,
    explanation: &'static str,
    diff: String,
    accepted: bool,
}

#[derive(Default, Serialize)]
struct Report {
    version: &'static str,
    steps: Vec<Proposal>,
    skipped: Vec<UpgradeStep>,
    by_hand: Vec<Task>,
    /// Whether any step was applied.
    written: bool,
    synced: Option<sync::Report>,
}

impl Upgrade {
    /// Proposes each step, applies the accepted ones, and then runs `sync`.
    ///
    /// # Errors
    /// A usage error when the project is newer than this program, or there is no terminal to ask on; any error of `sync`.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let project = selection.project()?.ok_or_else(sync::no_project)?;
        let cannot_ask = !self.yes && !io::stdin().is_terminal();
        let (plan, mut report) = self.propose(&project, self.dry_run || cannot_ask, format)?;
        report.written = report.steps.iter().any(|step| step.accepted);
        let is_unaccepted = !report.written && !report.steps.is_empty();
        if self.dry_run || is_unaccepted {
            format.print(&report)?;
            if cannot_ask && !self.dry_run {
                return Err(Failure::usage("cannot ask whether to upgrade without a terminal: pass --yes"));
            }
            return Ok(Outcome::from_answer(self.dry_run));
        }
        plan.write()?;
        let is_sync_left = self.no_sync || report.by_hand.iter().any(Task::precedes_sync);
        let synced = if is_sync_left { Ok(None) } else { SyncFiles::default().of(&project).await.map(Some) };
        // The tasks in the report may explain why `sync` has failed.
        let outcome = synced.map(|synced| report.synced = synced);
        format.print(&report)?;
        outcome.context("the generated files are not up to date: correct this, and run `meshctl sync`")?;
        Ok(Outcome::Yes)
    }

    /// Shows the steps and asks. A preview accepts none, and shows each as if those before it were accepted.
    fn propose(&self, project: &Project, is_preview: bool, format: Format) -> anyhow::Result<(Plan, Report)> {
        let mut plan = Plan::new(&project.root);
        let mut report = Report { version: CURRENT, ..Report::default() };
        for &step in <UpgradeStep as clap::ValueEnum>::value_variants() {
            let mut draft = Draft::new(project, plan.clone());
            // A skipped step is drafted too, because that of the library refuses a newer project.
            step.draft(&mut draft, self.mesh.as_deref())?;
            if self.skip.contains(&step) {
                report.skipped.push(step);
                continue;
            }
            let Draft { plan: drafted, diff, by_hand, .. } = draft;
            report.by_hand.extend(by_hand);
            if diff.is_empty() {
                continue;
            }
            let mut proposal = Proposal { step, explanation: step.explanation(), diff, accepted: false };
            match format {
                Format::Text => format.print(&proposal)?,
                Format::Json if is_preview || self.yes => {}
                Format::Json => say(&proposal),
            }
            proposal.accepted = !is_preview && confirm(&project.name, &format!("apply the step {step}"), 1, self.yes)?;
            if proposal.accepted || is_preview {
                plan = drafted;
            }
            report.steps.push(proposal);
        }
        Ok((plan, report))
    }
}

/// Whether the version that a file names is older than this program. A newer one is an error.
fn is_outdated(version: &Version, file: &Path) -> anyhow::Result<bool> {
    let current = Version::parse(CURRENT)?;
    if *version > current {
        return Err(Failure::usage(format!(
            "{} has Sagamesh {version}, which is newer than this meshctl {current}: upgrade meshctl. Nothing was written",
            file.display()
        )));
    }
    Ok(*version < current)
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n== {} ==\n{}\n{}", self.step, self.diff, self.explanation)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.steps.is_empty() {
            writeln!(f)?;
        }
        self.synced.iter().try_for_each(|synced| writeln!(f, "{}\n", synced.to_string().trim_end()))?;
        if !self.by_hand.is_empty() {
            writeln!(f, "Left to do by hand:")?;
            self.by_hand.iter().try_for_each(|task| writeln!(f, "{task}\n"))?;
        }
        let applied = Vec::from_iter(self.steps.iter().filter(|it| it.accepted).map(|it| it.step.to_string()));
        if self.written {
            let sync = if self.synced.is_none() { "`meshctl sync` and " } else { "" };
            writeln!(f, "applied {}", applied.join(", "))?;
            write!(f, "Next: run {sync}your tests, and commit. Before you deploy, read the charts' UPGRADING.md.")
        } else if !self.steps.is_empty() {
            f.write_str("nothing was written")
        } else if self.by_hand.is_empty() && self.skipped.is_empty() {
            write!(f, "the libraries and build files are those of {}", self.version)
        } else {
            f.write_str("there is no other step to apply")
        }
    }
}
