//! Builds and locates the programs of a project's services: Cargo binaries, or those named by `command`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::Context;
use cli_base::outcome::Failure;
use cli_base::output::say;
use serde::Deserialize;
use tokio::process::Command;

use crate::{FILE, Program, Project, Service};

/// The file that a library writes its description to, since the application may print anything.
#[doc(hidden)]
pub const DESCRIPTION_VARIABLE: &str = "MESH_DESCRIPTION";

/// How to run one service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Launch {
    /// The service.
    pub service: Service,
    /// The command that runs it.
    pub serve: CommandLine,
    /// The command that migrates its database.
    pub migrate: Option<CommandLine>,
    /// The working directory of both.
    pub directory: PathBuf,
}

/// A program and its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommandLine {
    /// An absolute path, or a name to look for in the `PATH`.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
}

impl Launch {
    /// The launch of `meshctl sidecar` with this subcommand. `None` unless the service sets `relay`.
    pub fn relay(&self, subcommand: &str) -> anyhow::Result<Option<Self>> {
        if !self.service.relay {
            return Ok(None);
        }
        let program = std::env::current_exe().context("cannot find this program's own file")?;
        let command = |subcommand: &str| CommandLine {
            program: program.clone(),
            arguments: ["sidecar", &self.service.name, subcommand].map(str::to_owned).into(),
        };
        Ok(Some(Self { serve: command(subcommand), migrate: Some(command("migrate")), ..self.clone() }))
    }
}

impl CommandLine {
    /// A command of `mesh.toml`. A path to its program is relative to the service's directory.
    pub fn of(service: &Service, words: &[String]) -> Self {
        let program = if words[0].contains('/') { service.directory.join(&words[0]) } else { words[0].clone().into() };
        Self { program, arguments: words[1..].to_vec() }
    }
}

/// Builds the project's programs, so that the services run the code in the working tree.
///
/// # Errors
/// When the build fails; a usage error when the workspace has no such binary.
pub async fn build(project: &Project) -> anyhow::Result<Vec<Launch>> {
    let own = project.alone();
    build_commands(&Vec::from_iter(&own.services)).await?;
    let mut launches = build_binaries(&own).await?;
    for other in &project.added {
        launches.extend(build_added(other).await?);
    }
    Ok(launches)
}

/// Like [`build`], for another team's project, whose tracked files must stay as they are.
pub async fn build_added(other: &Project) -> anyhow::Result<Vec<Launch>> {
    run_build_commands(&Vec::from_iter(&other.services), LockFiles::Keep).await?;
    run_cargo(other, LockFiles::Keep).await
}

/// Whether Cargo and npm may rewrite an existing lock file. In another team's project they may not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LockFiles {
    Update,
    Keep,
}

/// Runs the services' `build` commands. Those that share a directory and a command are built once.
pub async fn build_commands(services: &[&Service]) -> anyhow::Result<()> {
    run_build_commands(services, LockFiles::Update).await
}

async fn run_build_commands(services: &[&Service], lock_files: LockFiles) -> anyhow::Result<()> {
    for service in services {
        let sharing = services.iter().filter(|it| (&it.directory, &it.build) == (&service.directory, &service.build));
        let names = Vec::from_iter(sharing.map(|it| it.name.as_str()));
        let Some(words) = service.build.as_ref().filter(|_| names[0] == service.name) else { continue };
        let name = names.join(", ");
        let CommandLine { program, arguments } = CommandLine::of(service, words);
        say(format_args!("building {name}"));
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&service.directory).stdin(Stdio::null()).kill_on_drop(true);
        if lock_files == LockFiles::Keep && service.directory.join("package-lock.json").is_file() {
            command.env("npm_config_save", "false");
        }
        // Standard output is for this program's own report.
        let status = command.stdout(std::io::stderr()).status().await;
        let status = status.with_context(|| format!("cannot run {} in {}", words[0], service.directory.display()))?;
        anyhow::ensure!(status.success(), "the build of {name} failed ({status})");
    }
    Ok(())
}

/// Like [`build`], for the Cargo binaries only. The other programs may need what `sync` has yet to generate.
pub async fn build_binaries(project: &Project) -> anyhow::Result<Vec<Launch>> {
    run_cargo(project, LockFiles::Update).await
}

async fn run_cargo(project: &Project, lock_files: LockFiles) -> anyhow::Result<Vec<Launch>> {
    let workspace = Workspace::of(project).await?;
    if let Some(workspace) = &workspace {
        workspace.build(project, lock_files).await?;
    }
    launches(project, workspace.as_ref())
}

/// Finds the existing binaries without building.
///
/// # Errors
/// A usage error when one has not been built.
pub async fn find(project: &Project) -> anyhow::Result<Vec<Launch>> {
    let own = project.alone();
    let mut all = Vec::new();
    for member in std::iter::once(&own).chain(&project.added) {
        // Without Cargo, the programs may still be next to this executable.
        all.extend(launches(member, Workspace::of(member).await.unwrap_or_default().as_ref())?);
    }
    Ok(all)
}

fn launches(project: &Project, workspace: Option<&Workspace>) -> anyhow::Result<Vec<Launch>> {
    let directory = match workspace {
        Some(workspace) => workspace.output()?,
        None => own_directory()?,
    };
    project.services.iter().map(|service| launch(service, std::slice::from_ref(&directory))).collect()
}

/// Finds a service's program as it is deployed, without building it: a binary is a release build, or on the `PATH`.
///
/// # Errors
/// A usage error when it is in neither place.
pub async fn find_deployed(project: &Project, service: &Service) -> anyhow::Result<Launch> {
    let Program::Cargo(_) = service.program else { return launch(service, &[]) };
    // Otherwise rustup would first download the toolchain that the project names.
    let targets = match Workspace::read(cargo(project).env("RUSTUP_AUTO_INSTALL", "0")).await {
        Ok(workspace) => vec![workspace.target_directory],
        // A server may have no Cargo. A member of a workspace is built in the workspace's folder.
        Err(_) => {
            let workspaces = project.root.ancestors().skip(1).filter(|folder| folder.join("Cargo.toml").is_file());
            std::iter::once(&*project.root).chain(workspaces).map(|folder| folder.join("target")).collect()
        }
    };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let builds = targets.iter().map(|target| target.join("release"));
    let directories: Vec<_> = builds.chain(std::env::split_paths(&path)).collect();
    launch(service, &directories)
}

/// A Cargo binary is taken from the first of `directories` that has it.
fn launch(service: &Service, directories: &[PathBuf]) -> anyhow::Result<Launch> {
    let command = |words: &Vec<String>| CommandLine::of(service, words);
    let (serve, migrate) = match &service.program {
        Program::Command { serve, migrate } => (command(serve), migrate.as_ref().map(command)),
        Program::Cargo(bin) => {
            let Some(program) = directories.iter().map(|directory| directory.join(bin)).find(|file| file.is_file())
            else {
                let place = directories[0].display();
                let others = if directories.len() > 1 { " or on the PATH" } else { "" };
                return Err(Failure::usage(format!("there is no program `{bin}` in {place}{others}: build it first")));
            };
            let migrate = CommandLine { program: program.clone(), arguments: vec!["migrate".to_owned()] };
            (CommandLine { program, arguments: Vec::new() }, Some(migrate))
        }
    };
    Ok(Launch { service: service.clone(), serve, migrate, directory: service.directory.clone() })
}

fn own_directory() -> anyhow::Result<PathBuf> {
    let own = std::env::current_exe().context("cannot find this program's own file")?;
    Ok(own.parent().map(Path::to_owned).unwrap_or_default())
}

fn binaries(project: &Project) -> Vec<&str> {
    let programs = project.services.iter().map(|service| &service.program);
    programs.filter_map(|program| if let Program::Cargo(bin) = program { Some(bin.as_str()) } else { None }).collect()
}

/// The output of `cargo metadata`.
#[derive(Debug, Deserialize)]
struct Workspace {
    packages: Vec<Package>,
    target_directory: PathBuf,
}

#[derive(Debug, Deserialize)]
struct Package {
    name: String,
    targets: Vec<Target>,
}

#[derive(Debug, Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

impl Workspace {
    /// Reads the workspace. `None` if the project has no Cargo binaries or no `Cargo.toml`.
    async fn of(project: &Project) -> anyhow::Result<Option<Self>> {
        let has_manifest = project.root.ancestors().any(|folder| folder.join("Cargo.toml").is_file());
        if binaries(project).is_empty() || !has_manifest {
            return Ok(None);
        }
        Self::read(&mut cargo(project)).await.map(Some)
    }

    async fn read(cargo: &mut Command) -> anyhow::Result<Self> {
        let listed = cargo.args(["metadata", "--no-deps", "--format-version", "1"]).output().await;
        let listed = listed.context("cannot run cargo")?;
        anyhow::ensure!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr).trim_end());
        serde_json::from_slice(&listed.stdout).context("cannot read what `cargo metadata` printed")
    }

    /// The directory of the binaries. If `meshctl` was built in the same workspace, this is its own directory, so that a
    /// release build of `meshctl` runs release builds of the services.
    fn output(&self) -> anyhow::Result<PathBuf> {
        let own = own_directory()?;
        let target = self.target_directory.canonicalize().unwrap_or_else(|_| self.target_directory.clone());
        Ok(if own.parent() == Some(&target) { own } else { target.join("debug") })
    }

    async fn build(&self, project: &Project, lock_files: LockFiles) -> anyhow::Result<()> {
        let binaries = binaries(project);
        let output = self.output()?;
        // Cargo writes the profile `dev` to `debug/`, and other profiles to a directory of their own name.
        let profile = output.file_name().filter(|name| *name != "debug").unwrap_or(OsStr::new("dev"));
        let mut command = cargo(project);
        command.arg("build").arg("--profile").arg(profile);
        if lock_files == LockFiles::Keep && project.root.ancestors().any(|folder| folder.join("Cargo.lock").is_file()) {
            command.arg("--locked");
        }
        let packages = binaries.iter().map(|bin| self.package_of(bin)).collect::<anyhow::Result<Vec<_>>>()?;
        if profile == "dev" {
            // Resolving features for the whole workspace reuses the libraries that its tests have compiled.
            command.arg("--workspace");
        } else {
            command.args(packages.iter().flat_map(|package| ["--package", package]));
        }
        command.args(binaries.iter().flat_map(|bin| ["--bin", bin]));
        say(format_args!("building {}", binaries.join(", ")));
        let status = command.status().await.context("cannot run cargo")?;
        anyhow::ensure!(status.success(), "the services do not build ({status})");
        Ok(())
    }

    fn package_of(&self, bin: &str) -> anyhow::Result<&str> {
        let is_it = |target: &Target| target.name == bin && target.kind.iter().any(|kind| kind == "bin");
        let package = self.packages.iter().find(|package| package.targets.iter().any(is_it));
        package.map(|package| package.name.as_str()).ok_or_else(|| {
            Failure::usage(format!("the Cargo workspace has no binary `{bin}`: set `bin` or `command` in {FILE}"))
        })
    }
}

fn cargo(project: &Project) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` sets these variables for `meshctl`'s own package. Build scripts that watch them, such as ring's, would see a
    // change, and nearly everything would be rebuilt.
    let of_this_package = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(of_this_package)) {
        command.env_remove(name);
    }
    command.current_dir(&project.root).stdin(Stdio::null()).kill_on_drop(true);
    command
}
