//! Selects a mesh from flags and environment variables.

use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use cli_base::outcome::Failure;
use project::Project;

use crate::state_dir::StateDir;
use crate::target::{NatsTls, Target, servers};

/// The mesh that the flags and environment variables select.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    names: Names,
    /// Whether the NATS URL takes precedence over the state directory, as when it is a flag and the directory only a variable.
    prefers_server: bool,
    /// A flag names the mesh, and not only a variable.
    is_named: bool,
    has_address_flag: bool,
}

/// The flags that select a mesh.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Which mesh")]
struct Names {
    /// The folder with the project's mesh.toml [default: the working directory or the nearest parent that has one]
    #[arg(long, global = true, value_name = "DIR")]
    project: Option<PathBuf>,

    /// The state directory of a `dev` run
    #[arg(long, global = true, env = "MESH_STATE_DIR", value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// NATS servers as nats://host:port, separated by commas, without user or password; ?domain=NAME selects a
    /// JetStream domain
    #[arg(long, global = true, env = "MESH_NATS_URL", hide_env_values = true, value_name = "URLS")]
    nats_url: Option<String>,
    /// The operator's NATS credentials: a .creds file, an nkey seed, or JSON with a user and password or a token
    #[arg(long, global = true, env = "MESH_NATS_CREDS", value_name = "FILE")]
    nats_creds: Option<PathBuf>,
    /// The TLS files.
    #[command(flatten)]
    nats_tls: NatsTls,
}

impl FromArgMatches for Selection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        // Sources order as: flag, then environment variable, then unset.
        let prefers_server = matches.value_source("nats_url") > matches.value_source("state_dir");
        let is_named =
            ["nats_url", "state_dir"].iter().any(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        let has_address_flag = matches.value_source("nats_url") == Some(ValueSource::CommandLine);
        Ok(Self { names: Names::from_arg_matches(matches)?, prefers_server, is_named, has_address_flag })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Selection {
    fn augment_args(command: Command) -> Command {
        Names::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Names::augment_args_for_update(command)
    }
}

impl Selection {
    /// Finds the mesh: the `dev` run in `--state-dir`, else the server at `--nats-url`, else the `dev` run in the
    /// default state directory. Flags take precedence over environment variables.
    ///
    /// # Errors
    /// A usage error when no mesh is selected or running, or the address is invalid; unreachable when the selected run
    /// is not running.
    pub fn resolve(&self) -> anyhow::Result<Target> {
        let Names { state_dir, nats_url, nats_creds, nats_tls, .. } = &self.names;
        match (state_dir.as_ref().filter(|_| !self.prefers_server), nats_url) {
            (Some(directory), _) => {
                let dev = StateDir::new(directory).running()?.ok_or_else(|| not_running(directory))?;
                Ok(Target::of_run(dev, &format!("the dev run in {}", directory.display())))
            }
            (None, Some(urls)) => {
                // Reject an address with a secret before anything prints it.
                servers(urls)?;
                Ok(Target {
                    nats_url: urls.clone(),
                    credentials: nats_creds.clone(),
                    tls: nats_tls.clone(),
                    dev: None,
                    origin: "named by --nats-url or MESH_NATS_URL".to_owned(),
                })
            }
            (None, None) => {
                let directory = StateDir::default_path()?;
                let dev = StateDir::new(&directory).running()?.ok_or_else(nothing_named)?;
                Ok(Target::of_run(dev, &format!("the dev run in {}", directory.display())))
            }
        }
    }

    /// Like `resolve`, but returns `None` when no mesh is named and none is running.
    pub(crate) fn resolve_if_any(&self) -> anyhow::Result<Option<Target>> {
        if self.is_explicit() { self.resolve().map(Some) } else { Ok(self.resolve().ok()) }
    }

    /// Whether a flag or a variable names a NATS server. A state directory only says where a `dev` run would be.
    pub fn names_a_server(&self) -> bool {
        self.names.nats_url.is_some()
    }

    /// Whether a flag or a variable names a mesh.
    pub(crate) fn is_explicit(&self) -> bool {
        self.names.state_dir.is_some() || self.names.nats_url.is_some()
    }

    /// Whether the command line itself names a mesh.
    pub fn names_a_mesh(&self) -> bool {
        self.is_named
    }

    /// The project that `--project` names, else the one that the working directory is in.
    ///
    /// # Errors
    /// As [`Project::find`].
    pub fn project(&self) -> anyhow::Result<Option<Project>> {
        Project::find(self.project_dir())
    }

    /// Whether `--nats-url` is on the command line, and not only in a variable.
    pub fn has_address_flag(&self) -> bool {
        self.has_address_flag
    }

    /// The value of `--project`.
    pub fn project_dir(&self) -> Option<&Path> {
        self.names.project.as_deref()
    }

    /// The value of `--state-dir`.
    pub fn into_state_dir(self) -> Option<PathBuf> {
        self.names.state_dir
    }
}

fn not_running(directory: &Path) -> anyhow::Error {
    Failure::unreachable(format!(
        "no dev run has its state in {0}: start one with `meshctl dev --detach --state-dir {0}`",
        directory.display()
    ))
}

fn nothing_named() -> anyhow::Error {
    Failure::usage(
        "which mesh? Start one with `meshctl dev`, or name one with --state-dir or --nats-url (MESH_NATS_URL)",
    )
}
