//! The directories of a run: its logs, and its data, which is either persistent or temporary.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context;
use cli_base::output::say;
use sagamesh_testkit::{NatsOptions, PostgresOptions};

/// The fallback location when root needs a directory that another account can enter.
const SYSTEM_CACHE: &str = "/var/cache/sagamesh";

/// The data and log directories.
#[derive(Debug)]
pub(super) struct Home {
    logs: PathBuf,
    /// `None` if the data is temporary.
    data: Option<PathBuf>,
}

impl Home {
    /// Creates the directories that do not exist yet.
    pub(super) fn open(data: Option<&Path>, logs: &Path) -> anyhow::Result<Self> {
        for directory in data.into_iter().chain([logs]) {
            fs::create_dir_all(directory).with_context(|| format!("cannot make {}", directory.display()))?;
        }
        let data = data.map(Path::canonicalize).transpose().context("cannot find the state directory")?;
        Ok(Self { logs: logs.canonicalize().context("cannot find the directory of the logs")?, data })
    }

    /// Where services keep files of their own: `{data}` in mesh.toml.
    pub(super) fn files(&self) -> &Path {
        self.data.as_ref().unwrap_or(&self.logs)
    }

    /// The directory of the logs.
    pub(super) fn logs(&self) -> &Path {
        &self.logs
    }

    /// Whether the data outlives the run.
    pub(super) fn keeps_data(&self) -> bool {
        self.data.is_some()
    }

    /// Options of the two servers, which complete those in `postgres`.
    pub(super) fn server_options(&self, postgres: PostgresOptions) -> anyhow::Result<(NatsOptions, PostgresOptions)> {
        // Use PostgreSQL's own default. The test kit's is smaller, because tests run many servers.
        let nats = NatsOptions::new();
        let postgres = postgres.setting("shared_buffers", "128MB");
        let Some(directory) = &self.data else { return Ok((nats, postgres)) };
        Ok((nats.directory(directory.join("nats")), postgres.directory(postgres_directory(directory)?)))
    }
}

/// Returns PostgreSQL's data directory. Root must run PostgreSQL as another account, which needs access to the path.
fn postgres_directory(state: &Path) -> anyhow::Result<PathBuf> {
    let directory = state.join("postgres");
    if !rustix::process::geteuid().is_root() || directory.exists() {
        return Ok(directory);
    }
    let mode = fs::metadata(state)
        .with_context(|| format!("cannot read the metadata of {}", state.display()))?
        .permissions()
        .mode();
    // The execute bit allows traversal but not listing, and each file inside keeps its own mode.
    fs::set_permissions(state, Permissions::from_mode(mode | 0o011))
        .with_context(|| format!("cannot let the account of PostgreSQL pass through {}", state.display()))?;
    if is_world_traversable(state) {
        return Ok(directory);
    }
    let elsewhere = elsewhere().with_context(|| format!("cannot make a directory in {SYSTEM_CACHE}"))?;
    say(format_args!(
        "the account of PostgreSQL may not pass through the parents of {}: its data is in {}",
        state.display(),
        elsewhere.display()
    ));
    symlink(&elsewhere, &directory).with_context(|| format!("cannot make {}", directory.display()))?;
    Ok(directory)
}

fn is_world_traversable(directory: &Path) -> bool {
    directory.ancestors().all(|parent| fs::metadata(parent).is_ok_and(|parent| parent.mode() & 0o001 != 0))
}

fn elsewhere() -> std::io::Result<PathBuf> {
    fs::create_dir_all(SYSTEM_CACHE)?;
    let open = Permissions::from_mode(0o711);
    Ok(tempfile::Builder::new().prefix("dev-").permissions(open).tempdir_in(SYSTEM_CACHE)?.keep())
}
