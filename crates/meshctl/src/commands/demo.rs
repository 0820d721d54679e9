//! `demo`: starts a project, sends its requests and prints each flow. It ends by capturing one flow and replaying it.

mod calls;
mod events;
mod requests;
mod timers;

use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;
use cli_base::outcome::Outcome;
use cli_base::output::{Format, say};
use cli_base::signals::Signals;
use client::broker::Broker;
use client::with::With;
use deploy::Folders;
use explore::DemoSandbox;
use project::Project;
use project::permissions::OPERATOR;
use serde::Serialize;
use uuid::Uuid;

use crate::commands::capture::{self, Wanted};
use crate::commands::dev::mesh::{DevMesh, Options};
use crate::commands::replay::{self, Replay};
use requests::DemoRun;

const CAPTURE_FILE: &str = "flow.jsonl";

/// The arguments of `demo`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Demo {
    /// Use the services' existing binaries instead of building them
    #[arg(long)]
    no_build: bool,
    #[command(flatten)]
    with: With,
    #[command(flatten)]
    folders: Folders,

    #[arg(skip)]
    project_dir: Option<PathBuf>,
}

impl Demo {
    /// Uses the project in this folder instead of the one in the working directory.
    #[must_use]
    pub(crate) fn of_project(self, directory: Option<&Path>) -> Self {
        Self { project_dir: directory.map(Path::to_owned), ..self }
    }

    /// Runs the demo and cleans up after it.
    ///
    /// # Errors
    /// When the mesh does not start or cannot be reached.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let project = self.with.project(self.project_dir.as_deref())?;
        requests::check(&project)?;
        let mut signals = Signals::new()?;
        let logs = sagamesh_testkit::scratch::dir("demo")?;
        let options = options(logs.path(), self.folders, !self.no_build);
        tokio::select! {
            outcome = show(&project, &options, format) => outcome,
            // Dropping the other future stops all of the demo's processes.
            () = signals.end() => Ok(Outcome::No),
        }
    }
}

fn options(logs: &Path, declaration: Folders, build: bool) -> Options {
    Options { data: None, logs: logs.to_owned(), replicas: 1, declaration, build, seed: true, exploring: None }
}

/// Runs the demo's requests on a mesh of their own, and captures all their flows. It fails at an outside call that `sandbox`
/// does not allow.
pub(crate) async fn capture_all(
    project: &Project,
    build: bool,
    sandbox: DemoSandbox,
) -> anyhow::Result<::capture::Capture> {
    requests::check(project)?;
    let folder = sagamesh_testkit::scratch::dir("demo")?;
    let options = Options { exploring: Some(sandbox), ..options(folder.path(), Folders::default(), build) };
    let mesh = DevMesh::start(project, &options).await?;
    let flows = calls::unless_refused(project, &mesh, requests::send_all(project, &mesh)).await?.flows;
    anyhow::ensure!(!flows.is_empty(), "no demo request published an event");
    let capture = captured(&mesh, project, &flows).await?;
    mesh.stop().await?;
    Ok(capture)
}

async fn captured(mesh: &DevMesh, project: &Project, flows: &[Uuid]) -> anyhow::Result<::capture::Capture> {
    let folder = sagamesh_testkit::scratch::dir("capture")?;
    let file = folder.path().join(CAPTURE_FILE);
    capture_flows(mesh, project, flows, &file).await?;
    sandbox::source::read_whole(&file)
}

async fn capture_flows(mesh: &DevMesh, project: &Project, flows: &[Uuid], file: &Path) -> anyhow::Result<()> {
    let broker = Broker::connect(&mesh.target(), OPERATOR).await?;
    let wanted = Wanted::Named { flows: flows.iter().map(Uuid::to_string).collect(), dead: Vec::new(), all: false };
    let personal = capture::personal_fields(&broker, Some(project)).await?;
    capture::capture(&broker, &wanted, Some(personal), file).await.map(drop)
}

/// The complete output of the demo.
#[derive(Debug, Serialize)]
struct DemoOutput {
    #[serde(flatten)]
    report: requests::Report,
    #[serde(skip)]
    flow: Option<Uuid>,
    replay: Option<replay::Report>,
}

/// Sends the requests, captures the last flow, stops the mesh, and replays the flow without it.
async fn show(project: &Project, options: &Options, format: Format) -> anyhow::Result<Outcome> {
    let mesh = DevMesh::start(project, options).await?;
    let DemoRun { report, passed, flows } = requests::send_all(project, &mesh).await?;
    let flow = flows.last().copied();
    let folder = sagamesh_testkit::scratch::dir("capture")?;
    let file = folder.path().join(CAPTURE_FILE);
    if let Some(flow) = flow {
        say(format_args!("capturing flow {flow}"));
        capture_flows(&mesh, project, &[flow], &file).await?;
    }
    say("stopping");
    mesh.stop().await?;
    let mut shown = DemoOutput { report, flow, replay: None };
    if flow.is_some() {
        say("replaying it in a sandbox");
        shown.replay = Some(Replay::of_file(&file, project).await?.with_display_name(CAPTURE_FILE));
    }
    format.print(&shown)?;
    Ok(Outcome::from_answer(passed && shown.replay.is_none_or(|replay| replay.passed)))
}

impl fmt::Display for DemoOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.report.to_string().trim_end())?;
        let Some((flow, replay)) = self.flow.zip(self.replay.as_ref()) else { return Ok(()) };
        writeln!(f, "\nCAPTURED, AND REPLAYED AFTER THE MESH HAD STOPPED\n")?;
        write!(f, "$ meshctl capture {flow} -o {CAPTURE_FILE}\n$ meshctl replay {CAPTURE_FILE}\n{replay}")
    }
}
