//! `demo`: starts a project, sends its requests and prints each flow. For the shop these are four orders that end in four
//! ways, with a check that money and stock agree.

mod report;
mod requests;
mod run;
mod scenario;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::dev::Signals;
use crate::dev::mesh::{DevMesh, Options};
use crate::outcome::Outcome;
use crate::output::{Format, say};
use crate::project::Project;
use crate::streams::Folders;

/// How to run it.
#[derive(Debug, Clone, Args)]
pub struct Demo {
    /// Take the services' programs as they are
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    folders: Folders,

    #[arg(skip)]
    project_dir: Option<PathBuf>,
}

impl Demo {
    /// Runs the project in this folder, in place of the one that the working directory is in.
    #[must_use]
    pub fn of_project(self, directory: Option<&Path>) -> Self {
        Self { project_dir: directory.map(Path::to_owned), ..self }
    }

    /// Runs the demonstration and leaves nothing behind.
    ///
    /// # Errors
    /// When the mesh does not come up or cannot be talked to.
    pub async fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let project = Project::find_or_shop(self.project_dir.as_deref())?;
        requests::check(&project)?;
        let mut told = Signals::new()?;
        let logs = testkit::scratch::dir("demo")?;
        let options = Options {
            data: None,
            logs: logs.path().to_owned(),
            replicas: 1,
            declaration: self.folders,
            build: !self.no_build,
            demo_data: true,
        };
        let work = async {
            let mesh = DevMesh::start_project(&project, &options).await?;
            let played = play(&project, &mesh, format).await;
            say("stopping");
            mesh.stop().await?;
            played
        };
        tokio::select! {
            outcome = work => outcome,
            // All of it ends with the work that is dropped here.
            () = told.end() => Ok(Outcome::No),
        }
    }
}

async fn play(project: &Project, mesh: &DevMesh, format: Format) -> anyhow::Result<Outcome> {
    if project.demo.is_shop() {
        let report = run::all(mesh).await?;
        format.print(&report)?;
        return Ok(Outcome::from_answer(report.all_right()));
    }
    let report = requests::send_all(project, mesh).await?;
    format.print(&report)?;
    Ok(Outcome::from_answer(report.all_right()))
}
